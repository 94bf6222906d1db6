package courant

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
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
	// Name and Topics are the arguments for [Consume].
	Name   string
	Topics []string
}

// Connect connects with the file's settings. The options override them.
func (c *Config) Connect(ctx context.Context, options ...Option) (*Client, error) {
	return Connect(ctx, c.URL, slices.Concat(c.Options, options)...)
}

// LoadConfig reads a JSON file, which can be that of a Polestar publisher or consumer.
//
// The broker is specified by url, by hubAddress and hubPort, or by address and port (24353 by
// default). The optional keys are user, password, token, namespace, declare, caFile, certFile,
// keyFile, dialTimeout, writeTimeout, readTimeout (in milliseconds), queueSize, queueFullBehaviour,
// maxRetries, name and topics. Case and underscores in keys do not matter, and other keys are
// ignored. In strings, ${VAR} and ${VAR:-default} expand to environment variables.
func LoadConfig(path string) (*Config, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, invalid("configuration file: %w", err)
	}
	object, err := parseJSONObject(stripComments(bytes.TrimPrefix(data, []byte("\ufeff"))))
	if err != nil {
		return nil, invalid("configuration file %s: expected one JSON object: %w", path, err)
	}
	f := &configFile{values: map[string]any{}}
	for key, value := range object {
		f.values[foldKey(key)] = value
	}
	c := &Config{
		URL: f.url(), Options: f.options(), PublisherOptions: f.publisherOptions(),
		Name: f.text("name"), Topics: f.list("topics"),
	}
	if f.err != nil {
		return nil, invalid("configuration file %s: %w", path, f.err)
	}
	return c, nil
}

const stringPattern = `"(?:[^"\\]|\\.)*"`

var (
	commentPattern  = regexp.MustCompile(stringPattern + `|//[^\n]*|/\*(?s:.*?)\*/`)
	commaPattern    = regexp.MustCompile(stringPattern + `|,\s*[}\]]`)
	variablePattern = regexp.MustCompile(`\$?\$\{[^}]*\}`)
)

// stripComments removes the comments and trailing commas that Polestar's examples contain.
func stripComments(data []byte) []byte {
	data = commentPattern.ReplaceAllFunc(data, func(match []byte) []byte {
		if match[0] == '"' {
			return match
		}
		return []byte{' '}
	})
	return commaPattern.ReplaceAllFunc(data, func(match []byte) []byte {
		return bytes.TrimPrefix(match, []byte{','})
	})
}

func foldKey(key string) string {
	return strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(key))
}

// configFile collects all errors, so that the user sees them at once.
type configFile struct {
	values map[string]any
	err    error
}

func (f *configFile) fail(format string, args ...any) {
	f.err = errors.Join(f.err, fmt.Errorf(format, args...))
}

func (f *configFile) has(key string) bool { return f.values[foldKey(key)] != nil }

func (f *configFile) text(key string) string { return f.expand(key, f.values[foldKey(key)]) }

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
	items, ok := f.values[key].([]any)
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
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		f.fail("%s must be a whole number, not %q", key, text)
	}
	return int(n)
}

func (f *configFile) url() string {
	if f.has("url") {
		url := f.text("url")
		if url == "" && f.err == nil {
			f.fail("url is empty")
		}
		return url
	}
	// In a consumer's file, address and port are those of the consumer itself.
	hostKey, portKey, port := "address", "port", 24353
	if f.has("hubAddress") || f.has("hubPort") || f.has("topics") {
		hostKey, portKey = "hubAddress", "hubPort"
		if !f.has(portKey) {
			f.fail("the required key hubPort is missing")
		}
	}
	if !f.has(hostKey) {
		f.fail("the required key %s is missing: add it, or add url", hostKey)
	}
	if f.has(portKey) {
		port = f.number(portKey)
	}
	return "courant://" + net.JoinHostPort(strings.Trim(f.text(hostKey), "[]"), strconv.Itoa(port))
}

func (f *configFile) options() (options []Option) {
	for key, option := range map[string]func(string) Option{
		"token": Token, "namespace": Namespace, "caFile": CAFile, "name": ClientID,
	} {
		if f.has(key) {
			options = append(options, option(f.text(key)))
		}
	}
	for key, option := range map[string]func(time.Duration) Option{
		"dialTimeout": DialTimeout, "writeTimeout": WriteTimeout, "readTimeout": ReadTimeout,
	} {
		if f.has(key) {
			options = append(options, option(time.Duration(f.number(key))*time.Millisecond))
		}
	}
	if f.has("user") {
		options = append(options, Password(f.text("user"), f.text("password")))
	}
	if f.has("certFile") || f.has("keyFile") {
		options = append(options, ClientCertificate(f.text("certFile"), f.text("keyFile")))
	}
	if f.has("declare") {
		declare, err := strconv.ParseBool(f.text("declare"))
		if err != nil {
			f.fail("declare must be true or false")
		}
		options = append(options, DeclareOnUse(declare))
	}
	return options
}

func (f *configFile) publisherOptions() (options []PublisherOption) {
	if f.has("queueSize") {
		options = append(options, QueueSize(f.number("queueSize")))
	}
	if f.has("maxRetries") {
		options = append(options, MaxRetries(f.number("maxRetries")))
	}
	if name := cmp.Or(f.text("queueFullBehaviour"), f.text("whenFull")); name != "" {
		mode, ok := map[string]FullMode{
			"block": Block, "fail": Fail, "dropnew": DropNew, "dropnewest": DropNew,
			"dropold": DropOld, "dropoldest": DropOld,
		}[foldKey(name)]
		if !ok {
			f.fail("queueFullBehaviour must be block, drop_new, drop_old or fail, not %q", name)
		}
		options = append(options, WhenFull(mode))
	}
	return options
}
