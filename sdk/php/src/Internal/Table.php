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
        $time = $this->driver === 'pgsql' ? 'CAST(CAST(? AS text) AS timestamptz)' : '?';
        $mark = static fn (string $name): string => $name === 'deliver_at' ? $time : '?';
        $marks = array_map($mark, $names);
        $columns = '(' . implode(', ', $names) . ') VALUES (' . implode(', ', $marks) . ')';
        $statement = $this->pdo->prepare("$verb INTO $this->name $columns$suffix")
            ?: throw $this->failure($this->pdo->errorInfo());
        foreach ($names as $index => $name) {
            $statement->bindValue($index + 1, $row[$name], match (true) {
                $name === 'payload_bytes' => \PDO::PARAM_LOB,
                is_int($row[$name]) => \PDO::PARAM_INT,
                default => \PDO::PARAM_STR,
            });
        }
        return $statement->execute()
            ? $statement->rowCount()
            : throw $this->failure($statement->errorInfo());
    }

    /** @param array{0: ?string, 1?: mixed, 2?: ?string} $info */
    private function failure(array $info): \PDOException
    {
        $error = new \PDOException("cannot insert into $this->name: " . ($info[2] ?? $info[0]));
        $error->errorInfo = $info;
        return $error;
    }
}
