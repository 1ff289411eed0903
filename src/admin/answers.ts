/**
 * The answers whose JSON differs from their generated message, because they have readable ids and times. The node's conversions return
 * these types, so the compiler notices when the node and the dashboard disagree.
 */
import type { ReadableRow } from '../formats/interface.ts';
import type {
  CreateTokenResponse,
  DatabaseStatus,
  DecisionResponse,
  ExplainResponse,
  Group,
  ListGroupsResponse,
  ListUsersResponse,
  PastRowsResponse,
  StatusResponse,
  TransactionChangesResponse,
  User,
} from '../proto/interface.ts';

/** The status of a database, with its id in hexadecimal and without the password for its upstream. */
export interface DatabaseStatusJson extends Omit<DatabaseStatus, 'databaseId' | 'replication'> {
  readonly databaseId: string;
  readonly replication: Omit<NonNullable<DatabaseStatus['replication']>, 'primaryPassword'> | undefined;
}

/** The status of a node, as in `quorate status --json`. */
export interface StatusJson extends Omit<StatusResponse, 'databases'> {
  readonly databases: readonly DatabaseStatusJson[];
}

/** A user, as in `quorate user list --json`. */
export interface UserJson extends Omit<User, 'createdAtMs'> {
  readonly createdAt: string;
}

/** A new token, as in `quorate token create --json`. */
export interface TokenJson extends Pick<CreateTokenResponse, 'id' | 'token'> {
  readonly expiresAt: string;
}

/** A group, as in `quorate group list --json`. */
export interface GroupJson extends Omit<Group, 'pausedUntilMs'> {
  readonly pausedUntil: string | undefined;
}

/** A row that differs between a live database and a copy of an earlier state. */
export interface DifferentRow {
  readonly table: string;
  readonly kind: 'changed' | 'missing' | 'new';
  readonly key: ReadableRow;
  /** Values that differ, or the whole row if the copy lacks it; null for missing rows. */
  readonly live: ReadableRow | null;
  /** Null for new rows. */
  readonly copy: ReadableRow | null;
  /** In a conflict, the last transaction that has changed the row. */
  readonly changedBy?: number;
}

/** The differences between a database and an earlier state. */
export interface PastRowsJson extends Omit<PastRowsResponse, 'rowsJson'> {
  readonly rows: readonly DifferentRow[];
}

/** A row before and after a transaction. */
export interface ChangeJson {
  readonly kind: 'insert' | 'update' | 'delete';
  readonly table: string;
  readonly key: ReadableRow;
  readonly before?: ReadableRow;
  readonly after?: ReadableRow;
}

/** A transaction with the rows that it has changed. */
export interface TransactionChangesJson extends Omit<TransactionChangesResponse, 'changesJson'> {
  readonly changes: readonly ChangeJson[];
}

/** The fields of an election that the dashboard shows. `Decision` in `src/cluster` has all of them, and explains them. */
export interface DecisionJson {
  readonly kind: string;
  readonly candidate: string;
  readonly atMs: number;
  readonly previousTerm: number;
  readonly silentMs: number;
  /** Why the old primary gave up its role by itself. */
  readonly reason?: string | undefined;
  readonly votes: readonly {
    readonly nodeId: string;
    readonly name: string;
    readonly answer: string;
    readonly promised?: boolean | undefined;
  }[];
  readonly term?: number | undefined;
  readonly refusal?: { readonly message: string } | undefined;
  readonly mayLose: number;
  readonly timings: Readonly<Record<string, number>>;
}

/** Each message that the server converts before it answers over HTTP, with the result. */
export interface ConvertedAnswers {
  status: { message: StatusResponse; json: StatusJson };
  databaseStatus: { message: DatabaseStatus; json: DatabaseStatusJson };
  user: { message: User; json: UserJson };
  users: { message: ListUsersResponse; json: { readonly users: readonly UserJson[] } };
  token: { message: CreateTokenResponse; json: TokenJson };
  group: { message: Group; json: GroupJson };
  groups: { message: ListGroupsResponse; json: { readonly groups: readonly GroupJson[] } };
  pastRows: { message: PastRowsResponse; json: PastRowsJson };
  changes: { message: TransactionChangesResponse; json: TransactionChangesJson };
  decision: { message: DecisionResponse; json: DecisionJson };
  decisions: { message: ExplainResponse; json: { readonly decisions: readonly DecisionJson[] } };
}
