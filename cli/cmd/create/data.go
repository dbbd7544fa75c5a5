package create

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// maxData is how much a ConfigMap or Secret holds, in bytes of keys and values.
const maxData = 1 << 20

// dataKey is what a key of a ConfigMap or Secret may be.
var dataKey = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[-._a-zA-Z0-9]{1,253}$`) })

// variableName is what a key of an env file may be.
var variableName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[-._a-zA-Z][-._a-zA-Z0-9]*$`) })

// A gathering is what becomes the data of a ConfigMap or Secret. No error of its
// methods has a value in it: it may be secret.
type gathering struct {
	s    *cmdutil.Session
	data map[string][]byte
	size int
}

func (g *gathering) add(from, key string, value []byte) error {
	if !dataKey().MatchString(key) || key == "." || strings.HasPrefix(key, "..") {
		return clierr.Usage("name it with KEY=", "%s: %q is no key: want letters, digits, -, _ and .", from, key)
	}
	if _, twice := g.data[key]; twice {
		return clierr.Usage("", "%s: the key %q is given twice", from, key)
	}
	if g.size += len(key) + len(value); g.size > maxData {
		return clierr.Usage("keep it in an image or a volume", "%s: with the key %q there are more than %d MiB in all", from, key, maxData>>20)
	}
	g.data[key] = value
	return nil
}

// read takes no more than fits: a file may have no end.
func (g *gathering) read(path string) ([]byte, error) {
	from := g.s.Stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return nil, clierr.Unreadable(err)
		}
		defer file.Close()
		from = file
	}
	value, err := io.ReadAll(io.LimitReader(from, maxData+1))
	if err != nil {
		return nil, clierr.Unreadable(err)
	}
	return value, nil
}

// gather reads what the flags name.
func gather(s *cmdutil.Session, c *cli.Context) (*gathering, error) {
	g := &gathering{s: s, data: map[string][]byte{}}
	literals, files, lines := c.StringSlice("from-literal"), c.StringSlice("from-file"), c.StringSlice("from-env-file")
	if len(lines) > 0 && len(literals)+len(files) > 0 {
		return nil, clierr.Usage("", "--from-env-file does not go with --from-literal and --from-file")
	}
	for i, text := range literals {
		key, value, given := strings.Cut(text, "=")
		if !given || key == "" {
			return nil, clierr.Usage("", "--from-literal, number %d: want KEY=VALUE", i+1)
		}
		if err := g.add("--from-literal", key, []byte(value)); err != nil {
			return nil, err
		}
	}
	for _, text := range files {
		if err := g.file(text); err != nil {
			return nil, err
		}
	}
	for _, path := range lines {
		if err := g.lines(path); err != nil {
			return nil, err
		}
	}
	return g, nil
}

// file takes [KEY=]PATH. Of a folder it takes the files that are right in it.
func (g *gathering) file(text string) error {
	key, path, named := strings.Cut(text, "=")
	if !named {
		path, key = text, filepath.Base(text)
	}
	if path == "" || key == "" || path == "-" && !named {
		return clierr.Usage("", "--from-file %q: want PATH, or KEY=PATH", text)
	}
	if info, err := os.Stat(path); path == "-" || err != nil || !info.IsDir() {
		value, err := g.read(path)
		if err != nil {
			return err
		}
		return g.add("--from-file "+path, key, value)
	}
	if named {
		return clierr.Usage("leave out the key", "--from-file %q: the files of a folder go by their own names", text)
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return clierr.Unreadable(err)
	}
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		at := filepath.Join(path, e.Name())
		value, err := g.read(at)
		if err != nil {
			return err
		}
		if err := g.add("--from-file "+at, e.Name(), value); err != nil {
			return err
		}
	}
	return nil
}

// lines takes an env file: KEY=VALUE as it stands, KEY for the variable that is set
// here, # for a comment.
func (g *gathering) lines(path string) error {
	text, err := g.read(path)
	if err != nil {
		return err
	}
	if len(text) > maxData {
		return clierr.Usage("", "%s is larger than %d MiB", path, maxData>>20)
	}
	if !utf8.Valid(text) {
		return clierr.Usage("take it with --from-file", "%s is no text", path)
	}
	number := 0
	for line := range bytes.Lines(bytes.TrimPrefix(text, []byte("\uFEFF"))) {
		number++
		line = bytes.TrimLeftFunc(bytes.TrimRight(line, "\r\n"), unicode.IsSpace)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		key, value, given := strings.Cut(string(line), "=")
		if !variableName().MatchString(key) {
			return clierr.Usage("", "%s:%d: want KEY=VALUE, the key of letters, digits, -, _ and .", path, number)
		}
		if !given {
			value = os.Getenv(key)
		}
		if err := g.add(fmt.Sprintf("%s:%d", path, number), key, []byte(value)); err != nil {
			return err
		}
	}
	return nil
}

func createConfigMap(s *cmdutil.Session, c *cli.Context) error {
	return create(s, c, "configmap", func() (dataObject, error) {
		object := dataObject{Kind: "ConfigMap"}
		g, err := gather(s, c)
		if err != nil {
			return object, err
		}
		text := map[string]string{}
		for key, value := range g.data {
			if utf8.Valid(value) {
				text[key] = string(value)
				delete(g.data, key)
			}
		}
		if object.BinaryData = g.data; len(text) > 0 {
			object.Data = text
		}
		return object, nil
	})
}

func createGeneric(s *cmdutil.Session, c *cli.Context) error {
	return create(s, c, "secret", func() (dataObject, error) {
		g, err := gather(s, c)
		if err != nil {
			return dataObject{}, err
		}
		for _, key := range c.StringSlice("random") {
			if err := g.add("--random", key, []byte(rand.Text())); err != nil {
				return dataObject{}, err
			}
		}
		return secretOf(c.String("type"), g.data), nil
	})
}

func secretOf(kind string, data map[string][]byte) dataObject {
	object := dataObject{Kind: "Secret", Type: kind}
	if len(data) > 0 {
		object.Data = data
	}
	return object
}

func createRegistry(s *cmdutil.Session, c *cli.Context) error {
	return create(s, c, "secret", func() (dataObject, error) {
		const kind, key = "kubernetes.io/dockerconfigjson", ".dockerconfigjson"
		g := &gathering{s: s, data: map[string][]byte{}}
		user, password := c.String("docker-username"), c.String("docker-password")
		if file := c.String("from-file"); file != "" {
			if user+password != "" {
				return dataObject{}, clierr.Usage("", "--from-file has the user and password already")
			}
			value, err := g.read(strings.TrimPrefix(file, key+"="))
			if err != nil {
				return dataObject{}, err
			}
			err = g.add("--from-file", key, value)
			return secretOf(kind, g.data), err
		}
		if user == "" || password == "" {
			return dataObject{}, clierr.MissingArg(c, "--docker-username and --docker-password, or --from-file")
		}
		if password == "-" {
			value, err := g.read("-")
			if err != nil {
				return dataObject{}, err
			}
			password = strings.TrimRight(string(value), "\r\n")
		}
		type login struct {
			Username string `json:"username"`
			Password string `json:"password"`
			Email    string `json:"email,omitempty"`
			Auth     []byte `json:"auth"`
		}
		value, err := json.Marshal(map[string]map[string]login{"auths": {
			c.String("docker-server"): {user, password, c.String("docker-email"), []byte(user + ":" + password)},
		}})
		if err != nil {
			return dataObject{}, fmt.Errorf("encode the login: %w", err)
		}
		err = g.add("--docker-password", key, value)
		return secretOf(kind, g.data), err
	})
}

func createTLS(s *cmdutil.Session, c *cli.Context) error {
	return create(s, c, "secret", func() (dataObject, error) {
		g := &gathering{s: s, data: map[string][]byte{}}
		if c.String("cert") == "" || c.String("key") == "" {
			return dataObject{}, clierr.MissingArg(c, "--cert and --key")
		}
		for _, f := range [][2]string{{"cert", "tls.crt"}, {"key", "tls.key"}} {
			value, err := g.read(c.String(f[0]))
			if err != nil {
				return dataObject{}, err
			}
			if err := g.add("--"+f[0], f[1], value); err != nil {
				return dataObject{}, err
			}
		}
		if _, err := tls.X509KeyPair(g.data["tls.crt"], g.data["tls.key"]); err != nil {
			return dataObject{}, clierr.Usage("", "--cert and --key are no pair: %s", strings.TrimPrefix(err.Error(), "tls: "))
		}
		return secretOf("kubernetes.io/tls", g.data), nil
	})
}
