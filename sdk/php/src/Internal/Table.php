<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\ConfigException;

/**
 * Inserts rows into a table through PDO.
 *
 * @internal
 */
final class Table
{
    /** @var 'sqlite'|'pgsql'|'mysql' */
    public readonly string $driver;
    private readonly string $name;

    public function __construct(private readonly \PDO $pdo, string $name)
    {
        $identifier = '[A-Za-z_][A-Za-z0-9_]{0,62}';
        if (preg_match("/^$identifier(\\.$identifier)?\$/D", $name) !== 1) {
            throw new ConfigException(
                "invalid table name \"$name\": use NAME or SCHEMA.NAME, each with 1 to 63 letters, "
                . 'digits and underscores, and not starting with a digit',
            );
        }
        $this->driver = $pdo->getAttribute(\PDO::ATTR_DRIVER_NAME);
        if (!in_array($this->driver, ['sqlite', 'pgsql', 'mysql'], true)) {
            throw new ConfigException(
                "the PDO driver $this->driver is not supported: use sqlite, pgsql or mysql",
            );
        }
        $quote = $this->driver === 'mysql' ? '`' : '"';
        $this->name = $quote . str_replace('.', "$quote.$quote", $name) . $quote;
    }

    /** Whether an insert would commit at once. PDO can overlook a transaction of SQLite. */
    public function autocommits(): bool
    {
        return $this->driver !== 'sqlite' && !$this->pdo->inTransaction()
            && ($this->driver === 'pgsql' || $this->pdo->getAttribute(\PDO::ATTR_AUTOCOMMIT));
    }

    /**
     * Returns the number of inserted rows. Columns that are null or empty are omitted.
     *
     * @param array<string, string|int|null> $row
     * @throws \PDOException Also if the connection's error mode is silent.
     */
    public function insert(string $verb, array $row, string $suffix = ''): int
    {
        $row = array_filter($row, static fn (mixed $value): bool => ($value ?? '') !== '');
        $names = array_keys($row);
        $parameters = array_map($this->parameter(...), $names, $row);
        $marks = array_column($parameters, 0);
        $columns = '(' . implode(', ', $names) . ') VALUES (' . implode(', ', $marks) . ')';
        $statement = $this->pdo->prepare("$verb INTO $this->name $columns$suffix")
            ?: throw $this->failure($this->pdo->errorInfo());
        foreach ($parameters as $index => [, $value, $type]) {
            $statement->bindValue($index + 1, $value, $type);
        }
        return $statement->execute()
            ? $statement->rowCount()
            : throw $this->failure($statement->errorInfo());
    }

    /** @return array{string, string|int|null, int} The placeholder, its value and its PDO type. */
    private function parameter(string $column, string|int|null $value): array
    {
        if ($column === 'payload_bytes') {
            return ['?', $value, \PDO::PARAM_LOB];
        }
        if (!is_string($value)) {
            return ['?', $value, \PDO::PARAM_INT];
        }
        if ($column === 'deliver_at') {
            $mark = $this->driver === 'pgsql' ? 'CAST(CAST(? AS text) AS timestamptz)' : '?';
            return [$mark, $value, \PDO::PARAM_STR];
        }
        if ($this->driver !== 'mysql') {
            return ['?', $value, \PDO::PARAM_STR];
        }
        // MySQL would read text in the connection's character set, which is often not UTF-8.
        $mark = $column === 'message_id' ? 'UNHEX(?)' : 'CONVERT(UNHEX(?) USING utf8mb4)';
        return [$mark, bin2hex($value), \PDO::PARAM_STR];
    }

    /** @param array{0: ?string, 1?: mixed, 2?: ?string} $info */
    private function failure(array $info): \PDOException
    {
        $error = new \PDOException("cannot insert into $this->name: " . ($info[2] ?? $info[0]));
        $error->errorInfo = $info;
        return $error;
    }
}
