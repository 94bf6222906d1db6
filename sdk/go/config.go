package courant

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Config holds the contents of a configuration file.
type Config struct {
	URL string
	// Options are the arguments for [Connect].
	Options []Option
	// PublisherOptions are the arguments for [Client.NewPublisher].
	PublisherOptions []PublisherOption
	// WorkOptions are the arguments for [Work] and [Consume].
	WorkOptions []WorkOption
	// Name and Topics are the arguments for [Consume].
	Name   string
	Topics []string

	// own has the consumer's own address and port, which are validated only if they are used.
	own map[string]any
}

// String omits the URL, which can contain a password.
func (c Config) String() string {
	return fmt.Sprintf("courant.Config{Name: %q, Topics: %q}", c.Name, c.Topics)
}

// GoString is like [Config.String].
func (c Config) GoString() string { return c.String() }

// Connect connects with the file's settings. The options override them.
func (c *Config) Connect(ctx context.Context, options ...Option) (*Client, error) {
	return Connect(ctx, c.URL, slices.Concat(c.Options, options)...)
}

// Listen calls [Listen] with the name, address and port of a Polestar consumer. The options
// override the file's.
func (c *Config) Listen(ctx context.Context, options ...Option) (*Client, error) {
	f := newConfigFile("", c.own)
	if c.Name == "" || !f.has("address") || !f.has("port") {
		return nil, invalid("configuration: Listen needs name, address and port, " +
			"together with url or hubAddress")
	}
	host := strings.Trim(f.text("address"), "[] ")
	address := net.JoinHostPort(host, strconv.Itoa(f.number("port")))
	if f.err != nil {
		return nil, invalid("configuration: %w", f.err)
	}
	return Listen(ctx, c.URL, c.Name, address, slices.Concat(c.Options, options)...)
}

// LoadConfig reads a JSON file, which can be that of a Polestar publisher or consumer.
//
// The broker is specified by url, by hubAddress and hubPort, or by address and port (24353 by
// default). The optional keys are tls, user, password, token, namespace, declare, caFile, certFile,
// keyFile, timeout, dialTimeout, writeTimeout, readTimeout, queueSize, whenFull (or
// queueFullBehaviour), rate, maxRetries, connections, concurrency, buffer, lease, grace, name and
// topics. Case and underscores in keys do not matter. Other keys are logged to [slog.Default] and
// ignored.
//
// Paths are relative to the file. Durations are milliseconds or strings such as "2s", and a timeout
// of 0 selects the default. ${VAR} and ${VAR:-default} expand to environment variables, in a string
// or in place of a value. In a file without url, declare defaults to true, because Polestar's
// clients declare nothing.
func LoadConfig(path string) (*Config, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, invalid("configuration file: %w", err)
	}
	object, err := parseJSONObject(toStrictJSON(bytes.TrimPrefix(data, []byte("\ufeff"))))
	if err != nil {
		return nil, invalid("configuration file %s: expected one JSON object: %w", path, err)
	}
	f := newConfigFile(filepath.Dir(path), object)
	c := &Config{
		URL: f.url(), Options: f.options(), PublisherOptions: f.publisherOptions(),
		WorkOptions: f.workOptions(), Name: f.text("name"), Topics: f.list("topics"),
	}
	if f.has("url") || f.has("hubAddress") {
		c.own = map[string]any{"address": f.value("address"), "port": f.value("port")}
	}
	if f.err != nil {
		return nil, invalid("configuration file %s: %w", path, f.err)
	}
	for _, key := range slices.Sorted(maps.Values(f.unread)) {
		slog.Warn("courant: ignored an unsupported key", "file", path, "key", key)
	}
	return c, nil
}

const stringPattern = `"(?:[^"\\]|\\.)*"`

var (
	commentPattern  = regexp.MustCompile(stringPattern + `|\$\{[^}"\n]*\}|//[^\n]*|/\*(?s:.*?)\*/`)
	commaPattern    = regexp.MustCompile(stringPattern + `|,\s*[}\]]`)
	variablePattern = regexp.MustCompile(`\$?\$\{[^}]*\}`)
	durationPattern = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?(ms|s|m|h)?$`)
	plainPattern    = regexp.MustCompile(`(?i)^\s*courant://`)
)

// toStrictJSON removes the comments and trailing commas that Polestar's examples contain. It quotes
// each variable outside a string, so that its value cannot change the structure.
func toStrictJSON(data []byte) []byte {
	data = commentPattern.ReplaceAllFunc(data, func(match []byte) []byte {
		switch match[0] {
		case '"':
			return match
		case '$':
			quoted, _ := json.Marshal(string(match)) // A string cannot fail.
			return quoted
		}
		return []byte{' '}
	})
	return commaPattern.ReplaceAllFunc(data, func(match []byte) []byte {
		return bytes.TrimPrefix(match, []byte{','})
	})
}

func foldKey(key string) string {
	return strings.ToLower(strings.NewReplacer("_", "", "-", "", " ", "").Replace(key))
}

// configFile collects all errors, so that the user sees them at once.
type configFile struct {
	directory string
	values    map[string]any
	// unread has the original spelling of each key that nothing has asked for.
	unread map[string]string
	err    error
}

func newConfigFile(directory string, object map[string]any) *configFile {
	f := &configFile{directory: directory, values: map[string]any{}, unread: map[string]string{}}
	for _, key := range slices.Sorted(maps.Keys(object)) {
		folded := foldKey(key)
		if earlier, ok := f.values[folded]; ok && !reflect.DeepEqual(earlier, object[key]) {
			f.fail("%s is set twice, with different values", key)
		}
		f.values[folded], f.unread[folded] = object[key], key
	}
	return f
}

func (f *configFile) fail(format string, args ...any) {
	f.err = errors.Join(f.err, fmt.Errorf(format, args...))
}

func (f *configFile) value(key string) any {
	key = foldKey(key)
	delete(f.unread, key)
	return f.values[key]
}

func (f *configFile) has(key string) bool { return f.value(key) != nil }

func (f *configFile) text(key string) string { return f.expand(key, f.value(key)) }

func (f *configFile) expand(key string, value any) string {
	switch value := value.(type) {
	case nil:
		return ""
	case json.Number, bool:
		return fmt.Sprint(value)
	case string:
		return variablePattern.ReplaceAllStringFunc(value, func(match string) string {
			if strings.HasPrefix(match, "$$") {
				return match[1:]
			}
			name, fallback, hasFallback := strings.Cut(match[2:len(match)-1], ":-")
			text, ok := os.LookupEnv(name)
			if !ok && !hasFallback {
				f.fail("%s needs the environment variable %s, which is not set", key, name)
			}
			return cmp.Or(text, fallback)
		})
	}
	f.fail("%s must be a string or a number", key)
	return ""
}

func (f *configFile) list(key string) (texts []string) {
	items, ok := f.value(key).([]any)
	if !ok && f.has(key) {
		f.fail("%s must be a list of strings", key)
	}
	for _, item := range items {
		texts = append(texts, f.expand(key, item))
	}
	return texts
}

func (f *configFile) number(key string) int {
	text := f.text(key)
	n, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimSpace(text), ".0"), 10, 31)
	if err != nil {
		f.fail("%s must be a whole number, not %q", key, text)
	}
	return int(n)
}

func (f *configFile) duration(key string) time.Duration {
	text := f.text(key)
	if parts := durationPattern.FindStringSubmatch(strings.TrimSpace(text)); parts != nil {
		if d, err := time.ParseDuration(parts[1] + cmp.Or(parts[2], "ms")); err == nil {
			return d
		}
	}
	f.fail(`%s must be milliseconds or a duration such as "2s", not %q`, key, text)
	return 0
}

func (f *configFile) boolean(key string) bool {
	value, err := strconv.ParseBool(f.text(key))
	if err != nil {
		f.fail("%s must be true or false", key)
	}
	return value
}

func (f *configFile) path(key string) string {
	path := f.text(key)
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(f.directory, path)
}

func (f *configFile) url() string {
	var url string
	if f.has("url") {
		if url = f.text("url"); url == "" && f.err == nil {
			f.fail("url is empty")
		}
	} else {
		url = "courant://" + f.address()
	}
	// In a consumer's file, address and port are those of the consumer itself.
	delete(f.unread, "address")
	delete(f.unread, "port")
	if f.has("tls") && f.boolean("tls") {
		return plainPattern.ReplaceAllLiteralString(url, "courants://")
	}
	return url
}

func (f *configFile) address() string {
	hostKey, portKey, port := "address", "port", 24353
	if f.has("hubAddress") || f.has("hubPort") {
		hostKey, portKey = "hubAddress", "hubPort"
	}
	if !f.has(hostKey) {
		f.fail("the required key %s is missing: add it, or add url", hostKey)
	}
	host := strings.TrimSpace(f.text(hostKey))
	if _, _, err := net.SplitHostPort(host); err == nil {
		return host
	}
	if f.has(portKey) {
		if port = f.number(portKey); f.err == nil && (port < 1 || port > math.MaxUint16) {
			f.fail("%s must be from 1 to 65535, not %d", portKey, port)
		}
	} else if portKey == "hubPort" {
		f.fail("the required key hubPort is missing")
	}
	return net.JoinHostPort(strings.Trim(host, "[]"), strconv.Itoa(port))
}

// optional appends an option if the file has its key.
func optional[T, O any](
	f *configFile, options *[]O, key string, read func(string) T, option func(T) O,
) {
	if f.has(key) {
		*options = append(*options, option(read(key)))
	}
}

func (f *configFile) options() (options []Option) {
	optional(f, &options, "token", f.text, Token)
	optional(f, &options, "namespace", f.text, Namespace)
	optional(f, &options, "name", f.text, ClientID)
	optional(f, &options, "caFile", f.path, CAFile)
	if !f.has("url") {
		options = append(options, DeclareOnUse(true))
	}
	optional(f, &options, "declare", f.boolean, DeclareOnUse)
	// Either half of the login can be in the URL.
	optional(f, &options, "user", f.text, func(user string) Option {
		return func(s *settings) { s.user = user }
	})
	optional(f, &options, "password", f.text, func(password string) Option {
		return func(s *settings) { s.password = password }
	})
	for key, option := range map[string]func(time.Duration) Option{
		"timeout": Timeout, "dialTimeout": DialTimeout,
		"writeTimeout": WriteTimeout, "readTimeout": ReadTimeout,
	} {
		if f.has(key) {
			if d := f.duration(key); d > 0 {
				options = append(options, option(d))
			}
		}
	}
	if f.has("certFile") || f.has("keyFile") {
		// Without keyFile, the certificate's file also contains the key.
		cert := f.path("certFile")
		options = append(options, ClientCertificate(cert, cmp.Or(f.path("keyFile"), cert)))
	}
	return options
}

func (f *configFile) publisherOptions() (options []PublisherOption) {
	optional(f, &options, "queueSize", f.number, QueueSize)
	optional(f, &options, "maxRetries", f.number, MaxRetries)
	optional(f, &options, "connections", f.number, Connections)
	optional(f, &options, "rate", f.rate, Rate)
	for _, key := range []string{"queueFullBehaviour", "queueFullBehavior", "whenFull"} {
		optional(f, &options, key, f.fullMode, WhenFull)
	}
	return options
}

func (f *configFile) rate(key string) float64 {
	text := f.text(key)
	rate, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	if err != nil || !(rate >= 0) || math.IsInf(rate, 0) {
		f.fail("%s must be a number of messages per second, not %q", key, text)
	}
	return rate
}

func (f *configFile) fullMode(key string) FullMode {
	name := f.text(key)
	mode, ok := map[string]FullMode{
		"block": Block, "fail": Fail, "dropnew": DropNew, "dropnewest": DropNew,
		"dropold": DropOld, "dropoldest": DropOld,
	}[foldKey(name)]
	if !ok {
		f.fail("%s must be block, drop_new, drop_old or fail, not %q", key, name)
	}
	return mode
}

func (f *configFile) workOptions() (options []WorkOption) {
	optional(f, &options, "concurrency", f.number, Concurrency)
	optional(f, &options, "buffer", f.number, Buffer)
	optional(f, &options, "lease", f.duration, Lease)
	optional(f, &options, "grace", f.duration, Grace)
	return options
}
