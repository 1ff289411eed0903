import type { AckLevel, AckSettings } from '../../src/database/interface.ts';
import {
  type AckRule,
  ackRuleOf,
  asyncRule,
  defaultAckSettings,
  weakerAckRule,
} from '../../src/database/primary/acks.ts';
import { type Archive, recordsOf } from './archive.ts';
import { namesIn } from './record-names.ts';
import type { SimulatedNode } from './simulated-node.ts';

interface Answer {
  readonly name: string;
  readonly txId: number;
  readonly acks: number | undefined;
}

export interface AckWatchOptions {
  readonly nodes: readonly SimulatedNode[];
  readonly archive: Archive;
  /** Whether what was shown may be lost with the primary: then nobody has asked for acknowledgements either. */
  readonly mayLose: boolean;
  readonly onDefect: (what: string) => void;
}

/**
 * What acknowledgements promise: nothing is shown anywhere before the replicas that its client, or its database, asked for
 * have confirmed it (I2), and an answer names no more replicas than hold the transaction (I1).
 */
export class AckWatch {
  readonly #options: AckWatchOptions;
  /** What the writes asked for, by their names. */
  readonly #asked = new Map<string, AckRule>();
  /** The settings that may be in force: the newest ones last, and those before them until the change is done. */
  #inForce: (AckSettings | undefined)[];
  /** For each write, the settings since it was sent. An answer that is on its way during a change has counted by the earlier ones. */
  readonly #settingsSince = new Map<string, (AckSettings | undefined)[]>();
  #primary: SimulatedNode;
  /** The life of the primary in which this was looked at last. */
  #life: unknown;
  /** The settings that the primary had stored at that time. */
  #storedSettings: unknown;
  readonly #answers: Answer[] = [];
  /** Highest transaction that any node has shown. */
  #shown = 0;

  constructor(primary: SimulatedNode, options: AckWatchOptions) {
    this.#options = options;
    this.#primary = primary;
    this.#inForce = [primary.settings.acks];
  }

  get shown(): number {
    return this.#shown;
  }

  /** A write goes out; `level` is what it asks for itself. */
  asked(name: string, level: AckLevel | undefined): void {
    this.#asked.set(name, this.#rule(level));
    this.#settingsSince.set(name, [...this.#inForce]);
  }

  #rule(level: AckLevel | undefined): AckRule {
    const rules = this.#inForce.map((settings) => ruleIn(settings, level));
    return rules.reduce(weakerAckRule);
  }

  /** The settings are about to change: what waits then asks for no more than they do. */
  changes(settings: AckSettings | undefined): void {
    this.#inForce.push(settings);
    for (const since of this.#settingsSince.values()) {
      since.push(settings);
    }
    this.#lower();
  }

  #lower(): void {
    const rule = this.#rule(undefined);
    for (const [name, asked] of this.#asked) {
      this.#asked.set(name, weakerAckRule(asked, rule));
    }
  }

  /** Another node is primary; the history goes on after `txId`. */
  switched(primary: SimulatedNode, txId: number): void {
    this.#primary = primary;
    this.#shown = Math.min(this.#shown, txId);
  }

  /** To be called after every event. */
  async check(): Promise<void> {
    this.#noticeLateChange();
    if (this.#primary.isSettled) {
      this.#inForce = this.#inForce.slice(-1);
    }
    for (const answer of this.#answers.splice(0)) {
      await this.#checkAnswer(answer);
    }
    this.#noticeRestart();
    for (const node of this.#options.mayLose ? [] : this.#options.nodes) {
      this.#checkShown(node);
    }
  }

  #checkShown(node: SimulatedNode): void {
    const { archive, onDefect } = this.#options;
    const applied = node.isHealthy ? (node.database?.visiblePosition().txId ?? 0) : 0;
    for (; this.#shown < applied; this.#shown += 1) {
      const record = archive.record(this.#shown + 1);
      const needed = record === undefined ? 0 : Math.max(0, ...namesIn(record).map((name) => this.#durableOf(name)));
      const held = this.#holders(this.#shown + 1).length;
      if (record === undefined) {
        onDefect(`${node.name} shows ${this.#shown + 1}, which the primary does not have`);
      } else if (held < needed) {
        onDefect(`${node.name} shows ${record.txId}, which ${held} replicas hold and ${needed} should`);
      }
    }
  }

  /** A change can take effect late, as on a full disk. It then also releases the writes that were sent meanwhile. */
  #noticeLateChange(): void {
    const stored = this.#primary.database?.settings;
    if (stored !== this.#storedSettings && this.#inForce.length > 1) {
      this.#lower();
    }
    this.#storedSettings = stored;
  }

  /** What a transaction asked for is not in the log: after a restart the level of the database counts. */
  #noticeRestart(): void {
    if (this.#life !== this.#primary.process) {
      this.#life = this.#primary.process;
      this.#lower();
    }
  }

  #durableOf(name: string): number {
    return this.#asked.get(name)?.durable ?? 0;
  }

  /** Replicas that count and have confirmed the transaction. */
  #holders(txId: number, settings = this.#inForce): SimulatedNode[] {
    const counts = ({ name }: SimulatedNode) =>
      settings.some(({ members } = defaultAckSettings) => members.length === 0 || members.includes(name));
    return this.#options.nodes.filter((node) => node !== this.#primary && counts(node) && node.watch.confirmed >= txId);
  }

  /** A client was told that its write is committed, and that so many replicas hold it; undefined when it was not told. */
  answered(name: string, txId: number, acks: number | undefined): void {
    this.#answers.push({ name, txId, acks });
  }

  async #checkAnswer({ name, txId, acks }: Answer): Promise<void> {
    const { nodes, onDefect } = this.#options;
    const confirming = this.#holders(txId, this.#settingsSince.get(name));
    const contents = await Promise.all(confirming.map((node) => this.#contentOf(node, txId)));
    const holders = confirming.filter((_, index) => contents[index] !== 'another');
    const { durable, applied } = this.#asked.get(name) ?? asyncRule;
    const told = acks ?? durable;
    if (told > holders.length || told < durable) {
      onDefect(`${name} asked for ${durable} replicas and was told ${told}, but ${holders.length} hold it`);
    }
    const showing = nodes.filter((node) => node !== this.#primary && node.watch.shown >= txId).length;
    if (showing < applied) {
      onDefect(`${name} was answered, but ${showing} of ${applied} replicas show it`);
    }
    if (told > 0 && !this.#options.mayLose) {
      for (const node of confirming.filter((_, index) => contents[index] === 'same')) {
        node.watch.vouch(txId);
      }
    }
  }

  /** What a replica has as that transaction; of one that is down it is not known. */
  async #contentOf(node: SimulatedNode, txId: number): Promise<'same' | 'another' | 'unknown'> {
    const { firstTxId = Number.POSITIVE_INFINITY } = node.isHealthy ? (node.database?.gauges.storage() ?? {}) : {};
    const { durable = 0 } = node.database?.positions() ?? {};
    if (firstTxId > txId || durable < txId) {
      return 'unknown';
    }
    const [own] = await recordsOf(node, txId, txId);
    return own !== undefined && this.#options.archive.record(txId)?.bytes.equals(own.bytes) ? 'same' : 'another';
  }
}

/** A database that may degrade promises nothing that could be told from outside. */
function ruleIn(settings = defaultAckSettings, level: AckLevel = settings.level): AckRule {
  return settings.whenShort === 'degrade' ? asyncRule : ackRuleOf(level, settings.members);
}
