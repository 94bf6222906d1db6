<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Bytes;
use Courant\Exception\ConfigException;
use Courant\Inbox;
use Courant\Message;
use Courant\Outbox;
use Courant\Properties;
use Courant\Testing\Broker;
use PHPUnit\Framework\TestCase;

/** The outbox and the inbox on SQLite, with the broker's relay. */
final class SqlTest extends TestCase
{
    private string $file;

    protected function setUp(): void
    {
        $this->file = sys_get_temp_dir() . '/courant-sql-' . bin2hex(random_bytes(8));
    }

    protected function tearDown(): void
    {
        array_map(unlink(...), glob("$this->file*"));
    }

    public function testACommittedMessageArrivesAndIsNewOnce(): void
    {
        $pdo = new \PDO("sqlite:$this->file");
        foreach (['--outbox', '--inbox'] as $table) {
            $words = [getenv('COURANT_BIN') ?: 'courant', 'sql', 'schema', "sqlite:$this->file"];
            $command = implode(' ', array_map(escapeshellarg(...), [...$words, $table]));
            $pdo->exec(shell_exec($command));
        }
        $config = "[[outboxes]]\nname = 'app'\nurl = 'sqlite:$this->file'\n";
        file_put_contents("$this->file.toml", $config);
        $broker = Broker::start('--config', "$this->file.toml");
        $app = $broker->connect();
        $app->admin->declareQueue('paid');

        $outbox = new Outbox($pdo);
        $pdo->beginTransaction();
        $outbox->publish('queue:paid', 'rolled back');
        $pdo->rollBack();
        $pdo->beginTransaction();
        $outbox->publish('queue:paid', 'later', delay: 3600);
        $past = new \DateTimeImmutable('-1 minute', new \DateTimeZone('+09:00'));
        $properties = new Properties(priority: 3, ttl: 3600, deliverAt: $past);
        $headers = ["it's" => 'é', 'count' => 2];
        $outbox->publish('queue:paid', new Bytes("\0\xff'"), 'd', 'o', null, $headers, $properties);
        $pdo->commit();

        $received = null;
        $keep = static function (Message $message) use (&$received): void {
            $received = $message;
        };
        for ($deadline = time() + 30; $app->drain('queue:paid', $keep) === 0; usleep(10_000)) {
            self::assertLessThan($deadline, time());
        }
        self::assertSame(["\0\xff'", 'o'], [$received->payload, $received->properties->ordering]);
        self::assertEquals($headers, $received->properties->headers);
        self::assertSame(1, $app->admin->queue('paid')->delayed);
        $inbox = new Inbox($pdo);
        self::assertSame([true, false], [$inbox->record($received), $inbox->record($received)]);
        self::assertFalse($inbox->recordId('paid', $received->id));
        self::assertTrue($inbox->recordId('other', $received->id));
    }

    public function testTextForMysqlDoesNotDependOnTheCharsetOfTheConnection(): void
    {
        $statement = $this->createMock(\PDOStatement::class);
        $statement->method('execute')->willReturn(true);
        $statement->expects(self::exactly(2))->method('bindValue')->with(self::anything(), 'c3a9');
        $pdo = $this->createMock(\PDO::class);
        $pdo->method('getAttribute')->willReturn('mysql');
        $pdo->method('inTransaction')->willReturn(true);
        $values = self::stringEndsWith('(CONVERT(UNHEX(?) USING utf8mb4), UNHEX(?))');
        $pdo->method('prepare')->with($values)->willReturn($statement);
        (new Inbox($pdo))->recordId('é', 'é');
    }

    public function testMistakesAreRejectedBeforeTheInsert(): void
    {
        $pdo = new \PDO('sqlite::memory:');
        $outbox = new Outbox($pdo);
        $mistakes = [
            fn () => $outbox->publish('topic:t', '', key: 'k'),
            fn () => $outbox->publish('queue:q', '', dedup: "\xff"),
            fn () => $outbox->publish('queue:q', '', ordering: "\0"),
            fn () => $outbox->publish('queue:q', '', properties: new Properties(replyTo: 'r')),
            fn () => (new Inbox($pdo))->recordId('q', str_repeat('x', 256)),
        ];
        foreach (['', 'a b', 'a"b', '1a', 'a.', 'a.b.c', "a\n"] as $table) {
            $mistakes[] = fn () => new Outbox($pdo, $table);
        }
        foreach ($mistakes as $index => $mistake) {
            try {
                $mistake();
                self::fail("mistake $index was accepted");
            } catch (ConfigException) {
                $this->addToAssertionCount(1);
            }
        }
    }

    public function testAFailedInsertThrowsInTheSilentErrorMode(): void
    {
        $pdo = new \PDO('sqlite::memory:', options: [\PDO::ATTR_ERRMODE => \PDO::ERRMODE_SILENT]);
        $this->expectExceptionMessage('no such table');
        (new Outbox($pdo))->publish('queue:q', 'x');
    }
}
