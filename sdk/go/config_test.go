package courant

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "app.json")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func loadSettings(t *testing.T, text string) (*Config, *settings) {
	t.Helper()
	c, err := LoadConfig(writeConfig(t, text))
	if err != nil {
		t.Fatal(err)
	}
	s, err := newSettings(c.URL, c.Options)
	if err != nil {
		t.Fatal(err)
	}
	return c, s
}

func TestConfigTurnsOnTLS(t *testing.T) {
	for _, broker := range []string{`"url": "courant://a"`, `"address": "a", "port": 1`} {
		if _, s := loadSettings(t, `{"tls": true, `+broker+`}`); !s.secure || s.tls == nil {
			t.Errorf("%s: TLS is off", broker)
		}
	}
}

func TestConfigPathsAreRelativeToTheFile(t *testing.T) {
	absolute := filepath.Join(t.TempDir(), "key.pem")
	path := writeConfig(t, fmt.Sprintf(
		`{"url": "courant://a", "caFile": "ca.pem", "certFile": "c.pem", "keyFile": %q}`, absolute))
	c, err := LoadConfig(path)
	if err != nil {
		t.Fatal(err)
	}
	var s settings
	for _, option := range c.Options {
		option(&s)
	}
	dir := filepath.Dir(path)
	if s.caFile != filepath.Join(dir, "ca.pem") || s.certFile != filepath.Join(dir, "c.pem") ||
		s.keyFile != absolute {
		t.Errorf("got %s, %s and %s", s.caFile, s.certFile, s.keyFile)
	}
}

func TestConfigHasTheKeysOfTheOtherSDKs(t *testing.T) {
	c, s := loadSettings(t, `{
		"url": "courant://app@a", "password": "p", "dialTimeout": "2s", "readTimeout": 0,
		"timeout": "1.5m", "rate": 0.5, "connections": 2, "queue_full_behavior": "fail",
		"concurrency": 3, "buffer": 4, "lease": "5s", "grace": 0
	}`)
	var p publisherSettings
	for _, option := range c.PublisherOptions {
		option(&p)
	}
	w, err := newWorkSettings(c.WorkOptions)
	got := fmt.Sprintln(s.user, s.password, s.dialTimeout, s.readTimeout, s.timeout, p.rate,
		p.connections, p.whenFull == Fail, w.concurrency, w.buffer, w.lease, w.grace, err)
	if got != "app p 2s 30s 1m30s 0.5 2 true 3 4 5s 0s <nil>\n" {
		t.Errorf("got %s", got)
	}
}

func TestConfigAddressesSelectThePort(t *testing.T) {
	for text, want := range map[string]string{
		`{"address": "a"}`:                             "a:24353",
		`{"address": "a:9"}`:                           "a:9",
		`{"hubAddress": "a:9", "port": 1}`:             "a:9",
		`{"address": "a", "port": 1, "topics": ["t"]}`: "a:1",
	} {
		if _, s := loadSettings(t, text); s.addresses[0] != want {
			t.Errorf("%s: got %v", text, s.addresses)
		}
	}
}

func TestConfigErrorsNameTheFileAndTheKey(t *testing.T) {
	for key, text := range map[string]string{
		"tls":     `{"url": "courant://a", "tls": "yes"}`,
		"lease":   `{"url": "courant://a", "lease": "soon"}`,
		"port":    `{"address": "a", "port": 70000}`,
		"ca_file": `{"url": "courant://a", "caFile": "a", "ca_file": "b"}`,
	} {
		path := writeConfig(t, text)
		_, err := LoadConfig(path)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), path+": "+key) {
			t.Errorf("%s: got %v", key, err)
		}
	}
}

func TestConfigLogsUnknownKeys(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	loadSettings(t, `{"hubAddress": "a", "hubPort": 1, "address": "b", "port": 2, "use_TLS": true}`)
	if got := logged.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "use_TLS") {
		t.Errorf("logged %q", got)
	}
}

func TestConfigPrintsNoPassword(t *testing.T) {
	c, _ := loadSettings(t, `{"url": "courant://app:hunter2@a"}`)
	if got := fmt.Sprintf("%v %+v %#v", c, *c, c); strings.Contains(got, "hunter2") {
		t.Errorf("got %s", got)
	}
}

func TestAnInvalidTimeoutIsNamed(t *testing.T) {
	_, err := newSettings("courant://a", []Option{ReadTimeout(-time.Second)})
	if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "ReadTimeout") {
		t.Errorf("got %v", err)
	}
}

func TestAPolestarFileDeclaresOnUse(t *testing.T) {
	for text, want := range map[string]string{
		`{"address": "a"}`:                   "true",
		`{"hubAddress": "a", "hubPort": 1}`:  "true",
		`{"address": "a", "declare": false}`: "false",
		`{"url": "courant://a"}`:             "unset",
	} {
		got := "unset"
		if _, s := loadSettings(t, text); s.declare != nil {
			got = fmt.Sprint(*s.declare)
		}
		if got != want {
			t.Errorf("%s: got %s", text, got)
		}
	}
}

func TestConfigAcceptsUnquotedVariables(t *testing.T) {
	t.Setenv("HUB_PORT", "9")
	t.Setenv("HUB_NAME", `a", "b`)
	c, s := loadSettings(t, `{"address": "a", "name": ${HUB_NAME}, // ${NOT_SET_ANYWHERE}
		"topics": [${NOT_SET_ANYWHERE:-x//y},], "port": ${HUB_PORT}}`)
	if got := fmt.Sprintln(s.addresses, c.Name, c.Topics); got != "[a:9] a\", \"b [x//y]\n" {
		t.Errorf("got %s", got)
	}
}

func TestTheVariablesOfTheCommandApply(t *testing.T) {
	for _, row := range []struct {
		variables, url string
		options        []Option
		want           string
	}{
		{variables: "", want: "[127.0.0.1:7530] :  /"},
		{variables: "ADDR=a,b:1 USER=u PASSWORD=p TLS=0", want: "[a:7530 b:1] u:p  /"},
		{variables: "ADDR=a TOKEN=t USER=u NAMESPACE=x%20y TLS=1", want: "[a:7530] : t /x y TLS"},
		{variables: "ADDR=courants://u:p@a/n NAMESPACE=m", want: "[a:7530] u:p  /m TLS"},
		{variables: "ADDR=courant://u:p@a USER=v", want: "[a:7530] v:  /"},
		{variables: "URL=courant://u:p@a/n ADDR=b TOKEN=t NAMESPACE=m", want: "[a:7530] u:p  /n"},
		{variables: "URL=courant://u@a PASSWORD=p NAMESPACE=m", want: "[a:7530] u:p  /"},
		{variables: "URL=courant://a TOKEN=t TLS=1 CA=missing", want: "[a:7530] :  /"},
		{variables: "URL=courant://a USER=u PASSWORD=p", want: "[a:7530] :  /"},
		{variables: "URL=courants://a CA=missing", want: "CA file: open missing"},
		{variables: "ADDR=a PASSWORD=p", want: "[a:7530] :  /"},
		{"URL=courant://u:p@a", "", []Option{Password("v", "")}, "[a:7530] v:  /"},
		{"ADDR=a USER=u PASSWORD=p", "", []Option{Token("t")}, "[a:7530] : t /"},
		{"ADDR=a TOKEN=t NAMESPACE=m", "", []Option{Password("u", "p"), Namespace("n")},
			"[a:7530] u:p  /n"},
		{"ADDR=a TOKEN=t USER=u PASSWORD=p", "",
			[]Option{TLS(&tls.Config{Certificates: make([]tls.Certificate, 1)})}, "[a:7530] :  / TLS"},
		{"ADDR=a TOKEN=t CA=missing", "courant://b", nil, "[b:7530] :  /"},
		{variables: "ADDR=a CA=missing", want: "CA file: open missing"},
		{variables: "ADDR=a:0", want: "COURANT_ADDR: "},
	} {
		t.Run(row.variables, func(t *testing.T) {
			for _, name := range strings.Fields("URL ADDR USER PASSWORD TOKEN NAMESPACE TLS CA") {
				t.Setenv("COURANT_"+name, "")
			}
			for _, variable := range strings.Fields(row.variables) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv("COURANT_"+name, value)
			}
			s, err := newSettings(row.url, row.options)
			if err != nil {
				if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), row.want) {
					t.Error(err)
				}
				return
			}
			got := fmt.Sprintf("%v %s:%s %s /%s", s.addresses, s.user, s.password, s.token, s.namespace)
			if s.secure {
				got += " TLS"
			}
			if got != row.want {
				t.Errorf("got %q, want %q", got, row.want)
			}
		})
	}
}
