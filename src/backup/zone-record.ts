/*
 * The zones of a database are stored in its backup, so that they outlive its group and its cluster. Each rule is an object of its own,
 * named after the time of its change, and the latest counts. So a member that knows only an earlier rule cannot bring that back. Earlier
 * versions neither read nor delete these objects, whereas they would drop a new field of the manifest.
 */
import * as v from 'valibot';
import { type ZoneRule, zoneRuleSchema } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { type BackupFolder, folderFor, unlessDamaged } from './backup-folder.ts';
import { zonesKey } from './objects.ts';
import type { BackupAccess } from './types.ts';

/** The latest rule in a backup; undefined if it never had one. @throws QuorateError BACKUP_CORRUPT, and the errors of the store */
export async function readZoneRule(folder: BackupFolder): Promise<ZoneRule | undefined> {
  const key = (await Array.fromAsync(folder.keys('zones/'))).at(-1);
  if (key === undefined) {
    return undefined;
  }
  const object = await unlessDamaged(key, () => folder.read(key));
  const parsed = v.safeParse(zoneRuleSchema, object?.header);
  if (!parsed.success) {
    throw new QuorateError('BACKUP_CORRUPT', `the zones of ${folder.database} are unknown, because ${key} is damaged`, {
      hint: 'Delete that object from the backup. A restore then uses the zones from before, or none.',
      details: { object: key },
    });
  }
  return parsed.output;
}

/** Stores a rule, unless the backup has it. @throws the errors of the store */
export async function addZoneRule(access: BackupAccess, rule: ZoneRule): Promise<void> {
  const folder = folderFor(access);
  const { copies, ...rest } = rule;
  const header = { kind: 'zones', ...rest, ...(copies !== undefined && { copies }) };
  await folder.create(zonesKey(folder.path, rule.changedAtMs), { header, body: new Uint8Array() });
}
