<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\ConfigException;
use Courant\Internal\Table;

/**
 * Records handled messages in the application's own database transaction. The command
 * `courant sql schema URL --inbox` prints the definition of the table.
 */
final class Inbox
{
    private static bool $hasWarned = false;
    private readonly Table $table;

    /**
     * @param string $table `NAME` or `SCHEMA.NAME`.
     * @throws ConfigException
     */
    public function __construct(\PDO $pdo, string $table = 'courant_inbox')
    {
        $this->table = new Table($pdo, $table);
    }

    /**
     * Records a message, and returns true if it is new. Otherwise, an earlier transaction has
     * handled it.
     *
     * @throws ConfigException|\PDOException
     */
    public function record(Message $message): bool
    {
        if ($message->queue === null || $message->id === null) {
            throw new ConfigException('the inbox needs a message from a queue, not a live one');
        }
        return $this->recordId($message->queue, $message->id);
    }

    /**
     * Records any ID, such as that of a webhook, and returns true if it is new.
     *
     * @throws ConfigException|\PDOException
     */
    public function recordId(string $queue, string $id): bool
    {
        // INSERT IGNORE would truncate a longer value.
        if ($queue === '' || $id === '' || max(strlen($queue), strlen($id)) > 255) {
            throw new ConfigException('the inbox needs a queue and an ID of 1 to 255 bytes each');
        }
        if (!self::$hasWarned && $this->table->autocommits()) {
            self::$hasWarned = true;
            error_log(
                'courant: the inbox was called outside a transaction, so a message whose handler '
                . 'fails will be skipped as a duplicate: call beginTransaction() first',
            );
        }
        $row = ['queue' => $queue, 'message_id' => $id];
        $count = $this->table->driver === 'mysql'
            ? $this->table->insert('INSERT IGNORE', $row)
            : $this->table->insert('INSERT', $row, ' ON CONFLICT DO NOTHING');
        return $count > 0;
    }
}
