import type {
  BackupLogRequest,
  BackupLogResponse,
  DeleteBackupRequest,
  DeleteBackupResponse,
  ListBackupsRequest,
  ListBackupsResponse,
  RestoreRequest,
  RestoreResponse,
  VerifyBackupRequest,
  VerifyBackupResponse,
} from '../proto/interface.ts';

/** Takes the messages of a stream one by one; the next one comes when it is done. */
export type Receiver<Message> = (message: Message) => Promise<void> | void;

/** Reads and deletes backups, here or on a server. The messages are described in `backups.proto`. */
export interface BackupArchive {
  list(request: ListBackupsRequest): Promise<ListBackupsResponse>;
  delete(request: DeleteBackupRequest): Promise<DeleteBackupResponse>;
  log(request: BackupLogRequest, receive: Receiver<BackupLogResponse>, signal?: AbortSignal): Promise<void>;
  verify(request: VerifyBackupRequest, receive: Receiver<VerifyBackupResponse>, signal?: AbortSignal): Promise<void>;
}

/** Restores databases, here or on a server. */
export interface BackupRestorer {
  restore(request: RestoreRequest, receive: Receiver<RestoreResponse>, signal?: AbortSignal): Promise<void>;
}
