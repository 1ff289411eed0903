/** Adds directions to the stores of Mastra and LangChain, and prints what each finds nearest to north. */
import assert from 'node:assert/strict';
import { LibSQLVectorStore } from '@langchain/community/vectorstores/libsql';
import { createClient } from '@libsql/client';
import { LibSQLVector } from '@mastra/libsql';

const [url, authToken, ...added] = process.argv.slice(2);
const directions = { north: [0, 1], northeast: [1, 1], east: [1, 0.1] };
const vectors = added.map((name) => directions[name]);

const mastra = new LibSQLVector({ id: 'store', url, authToken });
const indexName = 'directions';
await mastra.createIndex({ indexName, dimension: 2 });
await mastra.upsert({ indexName, vectors, ids: added, metadata: added.map(() => ({ kind: 'direction' })) });
await assert.rejects(mastra.upsert({ indexName, vectors: [[1, 2, 3]] }), /dimension/i);
const query = { indexName, queryVector: directions.north, topK: 5, filter: { kind: 'direction' }, includeVector: true };
const byMastra = await mastra.query(query);
assert.deepEqual(byMastra[0].vector, directions[byMastra[0].id]);
assert.equal((await mastra.describeIndex({ indexName })).count, byMastra.length);

const db = createClient({ url, authToken });
await db.executeMultiple(`CREATE TABLE IF NOT EXISTS texts (id INTEGER PRIMARY KEY AUTOINCREMENT, content TEXT, metadata TEXT, embedding F32_BLOB(2));
  CREATE INDEX IF NOT EXISTS idx_texts_embedding ON texts (libsql_vector_idx(embedding))`);
const embeddings = { embedDocuments: async () => vectors, embedQuery: async (name) => directions[name] };
const langChain = new LibSQLVectorStore(embeddings, { db, table: 'texts', column: 'embedding' });
await langChain.addDocuments(added.map((pageContent) => ({ pageContent, metadata: {} })));
const byLangChain = await langChain.similaritySearch('north', 5);

console.log(JSON.stringify([byMastra.map(({ id }) => id), byLangChain.map(({ pageContent }) => pageContent)]));
