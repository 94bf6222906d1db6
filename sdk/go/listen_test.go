package courant_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

var silent = courant.WithLogger(slog.New(slog.NewTextHandler(io.Discard, nil)))

func writeFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	check(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func startDialing(t *testing.T, config string) (context.Context, *couranttest.Broker) {
	t.Helper()
	t.Parallel()
	broker := couranttest.Start(t, "--config", writeFile(t, "courant.toml", config))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx, broker
}

func pushes(t *testing.T, broker *couranttest.Broker) []struct{ Name, URL string } {
	t.Helper()
	response, err := http.Get("http://" + broker.HTTP + "/v1/pushes")
	check(t, err)
	var page struct{ Items []struct{ Name, URL string } }
	check(t, json.NewDecoder(response.Body).Decode(&page), response.Body.Close())
	return page.Items
}

func TestAPolestarConsumerIsDialedAgainAfterARestart(t *testing.T) {
	ctx, broker := startDialing(t, "push.allow = ['127.0.0.1']")
	host, port, _ := net.SplitHostPort(strings.TrimPrefix(broker.URL, "courant://"))
	file := writeFile(t, "consumer.json", fmt.Sprintf(`{"name": "c", "topics": ["a", "b"],
		"hubAddress": %q, "hubPort": %s, "address": "127.0.0.1", "port": 0}`, host, port))
	config, err := courant.LoadConfig(file)
	check(t, err)
	c, err := config.Listen(ctx, silent)
	check(t, err)
	defer func() { _ = c.Close() }()
	for _, topic := range config.Topics {
		check(t, c.DeclareTopic(ctx, topic),
			c.DeclareSubscriber(ctx, topic, "c", courant.QueueSettings{}))
	}
	seen, ended := make(chan string, 16), make(chan error)
	working, stop := context.WithCancel(ctx)
	defer stop()
	handle := func(_ context.Context, m *text) error { seen <- m.Data; return nil }
	go func() { ended <- courant.Consume(working, c, config.Name, config.Topics, handle) }()
	for round := range 2 {
		if round > 0 {
			broker.Restart()
		}
		for _, topic := range config.Topics {
			body := fmt.Sprint(topic, round)
			check(t, errorOf(c.Publish(ctx, "topic:"+topic, body)))
			// The restart can repeat an earlier message.
			for latest := ""; latest != body; {
				select {
				case latest = <-seen:
				case <-ctx.Done():
					t.Fatalf("%s did not arrive", body)
				}
			}
		}
	}
	if during := pushes(t, broker); len(during) != 3 {
		t.Errorf("the client and two workers have set %v", during)
	}
	stop()
	check(t, <-ended, c.Close())
	if after := pushes(t, broker); len(after) != 1 || after[0].Name != "c" {
		t.Errorf("Close has left %v", after)
	}
}

func TestListenReportsAnAddressThatIsNotAllowed(t *testing.T) {
	ctx, broker := startDialing(t, "")
	_, err := courant.Listen(ctx, broker.URL, "c", "127.0.0.1:0")
	if err == nil || !strings.Contains(err.Error(), "target-not-allowed") {
		t.Fatal(err)
	}
}

func TestListenStartsWithATLSHandshake(t *testing.T) {
	// This provides a self-signed certificate for 127.0.0.1.
	server := httptest.NewTLSServer(nil)
	server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	check(t, err)
	file := writeFile(t, "tls.pem",
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))+
			string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	ctx, broker := startDialing(t, fmt.Sprintf(
		"push.allow = ['127.0.0.1']\ntls.certificate = %q\ntls.key = %[1]q", file))
	c, err := courant.Listen(ctx, broker.URL, "c", "127.0.0.1:0", courant.CAFile(file), silent)
	check(t, err)
	defer func() { _ = c.Close() }()
	address := strings.TrimPrefix(pushes(t, broker)[0].URL, "tcp://")

	broker.Kill()
	other, err := net.Dial("tcp", address)
	check(t, err)
	check(t, other.SetDeadline(time.Now().Add(30*time.Second)))
	greeted := false
	_ = tls.Server(other, &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			greeted = true
			return nil, io.EOF
		},
	}).Handshake()
	if check(t, other.Close()); !greeted {
		t.Error("the client did not start with a TLS handshake")
	}
	broker.Restart()
	check(t, errorOf(c.Stats(ctx)))
}
