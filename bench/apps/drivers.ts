/** Runs the operations of `workloads.ts` with each client library, as its documentation shows. */
import type { Client as LibsqlClient } from '@libsql/client/ws';
import type { Pool, QueryConfig } from 'pg';
import type { connect } from '../../src/client/interface.ts';
import type { Operation, Statement } from './workloads.ts';

export type Driver = (operation: Operation) => Promise<void>;

export type QuorateClient = Awaited<ReturnType<typeof connect>>;

export function requireRows(rows: readonly unknown[], count: number): void {
  if (rows.length !== count) {
    throw new Error(`a query has returned ${rows.length} rows instead of ${count}`);
  }
}

export function quorateDriver(db: QuorateClient, tenants: readonly QuorateClient[]): Driver {
  return async (operation) => {
    switch (operation.kind) {
      case 'query':
        return requireRows(await db.all(operation.statement.sql, operation.statement.args), operation.rowCount);
      case 'write': {
        const target = operation.tenant === undefined ? db : (tenants[operation.tenant] as QuorateClient);
        await target.run(operation.statement.sql, operation.statement.args);
        return;
      }
      case 'batch':
        await db.batch(operation.statements);
        return;
      case 'transaction':
        return await db.transaction(async (tx) => {
          for (const { sql, args } of operation.statements) {
            await (sql.startsWith('SELECT') ? tx.get(sql, args) : tx.run(sql, args));
          }
        });
    }
  };
}

/** Runs only transactions. */
export function libsqlDriver(client: LibsqlClient): Driver {
  return async (operation) => {
    const tx = await client.transaction('write');
    try {
      for (const statement of operation.kind === 'transaction' ? operation.statements : []) {
        await tx.execute(statement);
      }
      await tx.commit();
    } finally {
      tx.close();
    }
  };
}

/** The table that stands for the database of a tenant. */
export function tenantTable(tenant: number): string {
  return `event_${tenant}`;
}

/** Uses prepared statements, which are faster than the default of `pg`. */
export function postgresDriver(pool: Pool): Driver {
  const texts = new Map<string, { readonly name: string; readonly text: string }>();
  const prepared = ({ sql, args }: Statement): QueryConfig => {
    let number = 0;
    const known = texts.get(sql) ?? { name: `s${texts.size}`, text: sql.replaceAll('?', () => `$${++number}`) };
    texts.set(sql, known);
    return { ...known, values: args };
  };
  return async (operation) => {
    if (operation.kind === 'query') {
      return requireRows((await pool.query(prepared(operation.statement))).rows, operation.rowCount);
    }
    if (operation.kind === 'write') {
      const { statement, tenant } = operation;
      const sql = tenant === undefined ? statement.sql : statement.sql.replace('event', tenantTable(tenant));
      await pool.query(prepared({ ...statement, sql }));
      return;
    }
    const connection = await pool.connect();
    try {
      await connection.query('BEGIN');
      for (const statement of operation.statements) {
        await connection.query(prepared(statement));
      }
      await connection.query('COMMIT');
    } finally {
      connection.release();
    }
  };
}
