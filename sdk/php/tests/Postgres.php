<?php

declare(strict_types=1);

namespace Courant\Tests;

/** A server with the outbox and inbox tables, which listens only on a socket in its directory. */
final class Postgres
{
    private readonly string $directory;

    public function __construct()
    {
        $this->directory = sys_get_temp_dir() . '/courant-pg-' . bin2hex(random_bytes(8));
        mkdir($this->directory, 0700);
        if (posix_geteuid() === 0) {
            chown($this->directory, 'postgres');
        }
        $this->control('init', '-o', '-U postgres -A trust -E UTF8 --no-locale --no-sync');
        $this->control('start', '-o', "-F -h '' -k $this->directory");
        $binary = escapeshellarg(getenv('COURANT_BIN') ?: 'courant');
        $url = escapeshellarg("postgresql://postgres@/postgres?host=$this->directory");
        foreach (['--outbox', '--inbox'] as $table) {
            $this->connect()->exec(shell_exec("$binary sql schema $url $table"));
        }
    }

    public function connect(): \PDO
    {
        return new \PDO("pgsql:host=$this->directory;dbname=postgres", 'postgres');
    }

    public function count(string $table): int
    {
        return $this->connect()->query("SELECT count(*) FROM $table")->fetchColumn();
    }

    public function control(string ...$arguments): void
    {
        $command = [
            ...(posix_geteuid() === 0 ? ['setpriv', '--reuid', 'postgres'] : []),
            max(glob('/usr/lib/postgresql/*/bin/pg_ctl') ?: ['pg_ctl']),
            '-s', '-D', 'data', '-l', 'log', ...$arguments,
        ];
        if (proc_close(proc_open($command, [], $pipes, $this->directory)) !== 0) {
            throw new \RuntimeException("pg_ctl $arguments[0] failed");
        }
        unset($pipes);
    }

    public function remove(): void
    {
        $this->control('stop', '-m', 'immediate');
        exec('rm -r ' . escapeshellarg($this->directory));
    }
}
