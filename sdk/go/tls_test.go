package courant_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

// A pki is a directory with a CA and one certificate, which the broker and the client both use.
type pki string

func (p pki) path(name string) string { return filepath.Join(string(p), name) }

func (p pki) issue(t *testing.T, ca string) {
	t.Helper()
	const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes "
	for _, args := range []string{
		"-subj /CN=" + ca + " -keyout ca-key -out ca",
		"-subj /CN=app -CA ca -CAkey ca-key -keyout key -out cert " +
			"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1",
	} {
		cmd := exec.Command("openssl", strings.Fields(request+args)...)
		cmd.Dir = string(p)
		check(t, cmd.Run())
	}
}

// install copies files to the paths that the client reads.
func (p pki) install(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		pem, err := os.ReadFile(p.path(name))
		check(t, err, os.WriteFile(p.path("app-"+name), pem, 0o600))
	}
}

type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func startTLS(t *testing.T) (pki, *couranttest.Broker, *courant.Client, logLines) {
	t.Helper()
	t.Parallel()
	p, log := pki(t.TempDir()), make(logLines, 1000)
	p.issue(t, "old")
	p.install(t, "ca", "cert", "key")
	config := fmt.Sprintf("[tls]\ncertificate=%q\nkey=%q\nclient_ca_file=%q\n",
		p.path("cert"), p.path("key"), p.path("ca")) + "[[users]]\nname='app'\nroles=['admin']"
	check(t, os.WriteFile(p.path("broker.toml"), []byte(config), 0o600))
	broker := couranttest.Start(t, "--config", p.path("broker.toml"))
	return p, broker, broker.Connect(
		courant.CAFile(p.path("app-ca")),
		courant.ClientCertificate(p.path("app-cert"), p.path("app-key")),
		courant.WithLogger(slog.New(slog.NewTextHandler(log, nil))),
	), log
}

func TestRenewedTLSFilesAreUsedAndMissingOnesAreNot(t *testing.T) {
	p, broker, c, _ := startTLS(t)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	p.issue(t, "new")
	p.install(t, "ca", "cert", "key")
	broker.Restart()
	check(t, errorOf(c.Publish(ctx, "queue:q", "renewed")))
	check(t, os.Remove(p.path("app-key")))
	broker.Restart()
	check(t, errorOf(c.Publish(ctx, "queue:q", "missing")))
}

func TestEachCauseOfAFailedReconnectIsLoggedOnce(t *testing.T) {
	p, broker, _, log := startTLS(t)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	seen := map[string]bool{}
	logged := func(cause string) {
		for line := ""; !strings.Contains(line, cause); seen[line] = true {
			if _, line, _ = strings.Cut(await(ctx, t, log), " "); seen[line] {
				t.Fatalf("logged twice: %s", line)
			}
		}
	}
	broker.Kill()
	logged("connection refused")
	p.issue(t, "new")
	broker.Restart()
	logged("unknown authority")
	check(t, os.Remove(p.path("app-key")))
	logged("app-key")
}
