package courant

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"
)

// An Option configures a [Client].
type Option func(*settings)

type settings struct {
	endpoint
	token, clientID           string
	tokenSource               func(context.Context) (string, error)
	declare                   *bool
	tls                       *tls.Config
	caFile, certFile, keyFile string
	dialTimeout, writeTimeout time.Duration
	readTimeout, timeout      time.Duration
	codecs                    codecs
	tracer                    Tracer
	log                       *slog.Logger
	advertised                string
	networks                  []netip.Prefix
	// preferred is the index of the address that last accepted a connection.
	preferred atomic.Int64
	// loaded is tls with the last usable contents of the TLS files.
	loaded atomic.Pointer[tls.Config]
}

// Token logs in with a token.
func Token(token string) Option { return func(s *settings) { s.token = token } }

// TokenSource logs in with the token that source returns. The client calls it for each login, so
// that it outlasts a token that expires. An error counts as a failed connection.
//
// Each worker and publisher has its own connections, so calls can be concurrent. The context ends
// after the client's [Timeout] at the latest, and source must return when it does.
func TokenSource(source func(context.Context) (string, error)) Option {
	return func(s *settings) { s.tokenSource = source }
}

// Password logs in with a user name and password, in place of those in the URL.
func Password(user, password string) Option {
	return func(s *settings) { s.user, s.password = user, password }
}

// Namespace selects a namespace, in place of the one in the URL.
func Namespace(name string) Option { return func(s *settings) { s.namespace = name } }

// ClientID sets the name under which the broker lists the connections. The default is the name of
// the program.
func ClientID(id string) Option { return func(s *settings) { s.clientID = id } }

// DeclareOnUse controls whether the broker creates a missing queue or topic on its first use, which
// requires the configure permission. By default, the broker's option native.auto_declare decides.
func DeclareOnUse(declare bool) Option { return func(s *settings) { s.declare = &declare } }

// TLS turns on TLS with the given configuration. A courants:// URL alone trusts the system's CAs.
func TLS(config *tls.Config) Option {
	return func(s *settings) { s.tls, s.secure = config.Clone(), true }
}

// CAFile turns on TLS and trusts only the certificates in a PEM file, which is read again for each
// connection.
func CAFile(path string) Option { return func(s *settings) { s.caFile, s.secure = path, true } }

// ClientCertificate turns on TLS and presents the certificate in a pair of PEM files. They are read
// again for each connection, so they can be renewed while the client runs.
func ClientCertificate(certFile, keyFile string) Option {
	return func(s *settings) { s.certFile, s.keyFile, s.secure = certFile, keyFile, true }
}

// DialTimeout limits the TCP and TLS handshakes with each address. The default is 5 seconds.
func DialTimeout(d time.Duration) Option { return func(s *settings) { s.dialTimeout = d } }

// WriteTimeout sets how long a write can stall before the client reconnects. The default is 30
// seconds.
func WriteTimeout(d time.Duration) Option { return func(s *settings) { s.writeTimeout = d } }

// ReadTimeout sets how long the broker can be silent before the client reconnects. The client
// sends a ping after half of that time. The default is 30 seconds.
func ReadTimeout(d time.Duration) Option { return func(s *settings) { s.readTimeout = d } }

// Timeout limits each call whose context has no deadline, such as [Connect] and [Client.Publish].
// In a handler, it applies unless the context has an earlier deadline than that of
// [HandlerTimeout]. The default is 30 seconds.
func Timeout(d time.Duration) Option { return func(s *settings) { s.timeout = d } }

// WithCodec encodes and decodes a content type, such as "application/protobuf", with codec.
func WithCodec(contentType string, codec Codec) Option {
	return func(s *settings) { s.codecs[mediaType(contentType)] = codec }
}

// WithTracer reports publishes and handlers to tracer.
func WithTracer(tracer Tracer) Option { return func(s *settings) { s.tracer = tracer } }

// WithLogger sets the logger for lost connections and failed handlers. The default is
// [slog.Default].
func WithLogger(log *slog.Logger) Option { return func(s *settings) { s.log = log } }

func newSettings(url string, options []Option) (*settings, error) {
	var e, inherited endpoint
	var err error
	if url == "" {
		inherited, err = environmentEndpoint()
	} else {
		e, err = parseURL(url)
	}
	if err != nil {
		return nil, err
	}
	s := &settings{
		endpoint: e, clientID: "go", codecs: defaultCodecs(),
		dialTimeout: 5 * time.Second, writeTimeout: 30 * time.Second,
		readTimeout: 30 * time.Second, timeout: 30 * time.Second,
	}
	if len(os.Args) > 0 {
		s.clientID = filepath.Base(os.Args[0])
	}
	for _, option := range options {
		option(s)
	}
	if url == "" {
		s.applyEnvironment(inherited)
	}
	if s.log == nil {
		s.log = slog.Default()
	}
	for name, d := range map[string]time.Duration{
		"DialTimeout": s.dialTimeout, "WriteTimeout": s.writeTimeout,
		"ReadTimeout": s.readTimeout, "Timeout": s.timeout,
	} {
		if d <= 0 {
			return nil, invalid("option: %s is %v, but must be greater than 0", name, d)
		}
	}
	if s.token != "" && s.user != "" {
		return nil, invalid("credentials: specify a token or a user, but not both")
	}
	if s.tokenSource != nil && (s.token != "" || s.user != "") {
		return nil, invalid("credentials: TokenSource is a login, so remove the user or token")
	}
	if !s.secure {
		return s, nil
	}
	if s.tls == nil {
		s.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	return s, s.loadTLS()
}

// loadTLS reads the TLS files. If one is unusable, s.loaded keeps its previous value.
func (s *settings) loadTLS() error {
	config := s.tls.Clone()
	if s.caFile != "" {
		pem, err := os.ReadFile(s.caFile)
		if err != nil {
			return invalid("CA file: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return invalid("CA file: %s contains no PEM certificate", s.caFile)
		}
	}
	if s.certFile != "" || s.keyFile != "" {
		certificate, err := tls.LoadX509KeyPair(s.certFile, s.keyFile)
		if err != nil {
			return invalid("client certificate: %w", err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	s.loaded.Store(config)
	return nil
}
