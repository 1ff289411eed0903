const maxListedTables = 50;

/** SQL for the virtual table that owns a shadow table, which is the name up to the last underscore: `doc` for `doc_content`. */
const owner = "substr(tbl_name, 1, length(rtrim(tbl_name, replace(tbl_name, '_', ''))) - 1)";

/**
 * The largest tables: their names, the bytes that they and their indexes take, those of the indexes alone, and about how many rows they
 * have. Reads the whole file, so only run it when somebody asks. The dashboard runs it, too.
 */
export const tableSizesSql = `SELECT iif(tbl_name IN (SELECT name FROM pragma_table_list WHERE type = 'shadow'), ${owner}, tbl_name),
  sum(bytes), sum(iif(type = 'index', bytes, 0)), max(iif(type = 'index', 0, cells))
FROM (SELECT name, sum(pgsize) AS bytes, sum(iif(pagetype = 'leaf', ncell, 0)) AS cells FROM dbstat GROUP BY name) AS btree
JOIN sqlite_schema ON sqlite_schema.name = btree.name
GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT ${maxListedTables}`;
