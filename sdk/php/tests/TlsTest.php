<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Options;
use Courant\Testing\Broker;

/** Certificates that are renewed while a worker runs. */
final class TlsTest extends WorkerCase
{
    private string $directory;

    protected function setUp(): void
    {
        parent::setUp();
        $this->directory = $path = sys_get_temp_dir() . '/courant-' . bin2hex(random_bytes(8));
        mkdir($path, 0700);
        $this->issue('old');
        $this->issue('new');
        $this->shell('ln -s old broker && ln -s old app');
        file_put_contents("$path/broker.toml", <<<TOML
            [tls]
            certificate = "$path/broker/cert"
            key = "$path/broker/key"
            client_ca_file = "$path/broker/ca"
            client_certificate_required = true
            TOML);
        $this->broker = Broker::start('--config', "$path/broker.toml");
        $this->app = $this->broker->connect(new Options(
            caFile: "$path/app/ca",
            certFile: "$path/app/cert",
            keyFile: "$path/app/key",
            logger: $this->note(...),
        ));
        $this->app->admin->declareQueue('q');
        $this->app->publish('queue:q', 'before');
        $this->work(fn () => $this->note('handled'));
        $this->awaitEmpty();
    }

    protected function tearDown(): void
    {
        parent::tearDown();
        exec('rm -r ' . escapeshellarg($this->directory));
    }

    public function testEachCauseOfAFailedReconnectIsLoggedOnce(): void
    {
        $this->broker->kill();
        $this->await(fn () => $this->noted('reconnecting'));
        $this->shell('ln -sfn new broker');
        $this->broker->restart();
        $this->await(fn () => $this->noted('certificate verify failed'));
        $this->shell('rm old/ca');
        $this->await(fn () => $this->noted('app/ca'));
        self::assertSame(1, $this->noted('certificate verify failed'));
    }

    /** Kubernetes and Certbot renew a certificate by changing a symbolic link. */
    public function testRenewedFilesAreUsed(): void
    {
        $this->shell('ln -sfn new broker && ln -sfn new app');
        $this->broker->restart();
        $this->app->publish('queue:q', 'after');
        $this->await(fn (): bool => $this->noted('handled') >= 2);
    }

    /** Creates a directory with a CA and one certificate, for both the broker and the client. */
    private function issue(string $name): void
    {
        $request = 'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes';
        $this->shell(
            "mkdir $name && cd $name && $request -subj /CN=$name -keyout ca-key -out ca && "
            . "$request -subj /CN=app -CA ca -CAkey ca-key -keyout key -out cert "
            . '-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1',
        );
    }

    private function shell(string $command): void
    {
        exec('cd ' . escapeshellarg($this->directory) . " && ($command) 2>&1", $output, $status);
        self::assertSame(0, $status, implode("\n", $output));
    }
}
