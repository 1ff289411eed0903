/**
 * The methods for administrators as HTTP has them (docs/http.md), derived from the generated service definitions. This file has only types,
 * so that no generated code becomes part of the dashboard.
 */
import type {
  ActivityDefinition,
  AdminDefinition,
  BackupsDefinition,
  GroupsDefinition,
  MultiDefinition,
  NodesDefinition,
  PublicationsDefinition,
  RecoveryDefinition,
  UsersDefinition,
  VerificationDefinition,
} from '../proto/interface.ts';
import type { ConvertedAnswers } from './answers.ts';

/** The services for administrators, by their names in paths. */
export interface AdminServices {
  readonly activity: ActivityDefinition;
  readonly admin: AdminDefinition;
  readonly backups: BackupsDefinition;
  readonly groups: GroupsDefinition;
  readonly multi: MultiDefinition;
  readonly nodes: NodesDefinition;
  readonly publications: PublicationsDefinition;
  readonly recovery: RecoveryDefinition;
  readonly users: UsersDefinition;
  readonly verification: VerificationDefinition;
}

/** The definition of a method without streams. HTTP has no others. */
interface UnaryMethod<Request, Response> {
  readonly requestStream: false;
  readonly responseStream: false;
  readonly requestType: { decode(bytes: Uint8Array): Request };
  readonly responseType: { decode(bytes: Uint8Array): Response };
}

/** A union with the path and the messages of each method of a service. */
type RoutesOf<Service extends string, Methods> = {
  [Name in keyof Methods & string]: Methods[Name] extends UnaryMethod<infer Request, infer Response>
    ? { path: `${Service}/${Name}`; request: Request; response: Response }
    : never;
}[keyof Methods & string];

type Route = {
  [Service in keyof AdminServices]: RoutesOf<Service, AdminServices[Service]['methods']>;
}[keyof AdminServices];

type RoutesByPath = { [One in Route as One['path']]: One };

/** A method as `SERVICE/METHOD`, such as `users/grant`. `Admin.Login` has a path of its own. */
export type AdminMethod = Exclude<keyof RoutesByPath, 'admin/login'>;

/** The body of a request. Each field can be left out, and then has its default. */
export type RequestOf<Method extends AdminMethod> = RequestJson<RoutesByPath[Method]['request']>;

/** The body of a successful answer. */
export type AnswerOf<Method extends AdminMethod> = WithHexBytes<Converted<RoutesByPath[Method]['response']>>;

/**
 * `Fields`, if the method has all of them with these types. The server refuses unknown fields, but with `RequestOf` alone the compiler would only find
 * those in a literal, and not those in a variable or a spread.
 */
export type ExactRequest<Method extends AdminMethod, Fields> = Fields & KnownFields<Fields, RequestOf<Method>>;

type KnownFields<Given, Known> = Known extends readonly (infer KnownItem)[]
  ? readonly KnownFields<Given extends readonly (infer Item)[] ? Item : never, KnownItem>[]
  : Known extends object
    ? object & { [Name in keyof Given]: Name extends keyof Known ? KnownFields<Given[Name], Known[Name]> : never }
    : Known;

/** One of several fields that exclude each other. In a request, it is a field like others. */
interface Choice {
  readonly $case: string;
  readonly value: unknown;
}

type RequestJson<Value> = Value extends Uint8Array
  ? string
  : Value extends readonly (infer Item)[]
    ? readonly RequestJson<Item>[]
    : Value extends object
      ? PlainFields<Value> & ChoiceFields<Value>
      : Value;

type PlainFields<Message> = {
  readonly [Name in keyof Message as NonNullable<Message[Name]> extends Choice ? never : Name]?: RequestJson<
    Message[Name]
  >;
};

type ChoiceFields<Message> = {
  readonly [One in Extract<Message[keyof Message], Choice> as One['$case']]?: RequestJson<One['value']>;
};

/** The result of the conversion for exactly this message, or `never`. A message that only has more fields is not converted. */
type ConversionOf<Message, Conversion = ConvertedAnswers[keyof ConvertedAnswers]> = Conversion extends {
  message: infer From;
  json: infer Json;
}
  ? [From, Message] extends [Message, From]
    ? Json
    : never
  : never;

type Converted<Message> = [ConversionOf<Message>] extends [never] ? Message : ConversionOf<Message>;

type WithHexBytes<Value> = Value extends Uint8Array
  ? string
  : Value extends object
    ? { [Name in keyof Value]: WithHexBytes<Value[Name]> }
    : Value;
