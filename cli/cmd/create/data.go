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
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// maxData is the size limit of a ConfigMap or Secret, in bytes of keys and values.
const maxData = 1 << 20

// dataKey matches a valid ConfigMap or Secret key.
var dataKey = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[-._a-zA-Z0-9]{1,253}$`) })

// variableName matches a valid key in an env file.
var variableName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[-._a-zA-Z][-._a-zA-Z0-9]*$`) })

// dataBuilder collects the data of a ConfigMap or Secret. Its errors never include values, which
// may be secret.
type dataBuilder struct {
	s    *cmdutil.Session
	data map[string][]byte
	size int
}

func (b *dataBuilder) add(from, key string, value []byte) error {
	if !dataKey().MatchString(key) || key == "." || strings.HasPrefix(key, "..") {
		return clierr.Usage("choose another key; for a file, use --from-file KEY=PATH", "%s: invalid key %q: use only letters, digits, '-', '_' and '.'", from, key)
	}
	if _, exists := b.data[key]; exists {
		return clierr.Usage("", "%s: duplicate key %q", from, key)
	}

	b.size += len(key) + len(value)
	if b.size > maxData {
		return clierr.Usage("store large data in an image or a volume", "%s: key %q brings the total size above %d MiB", from, key, maxData>>20)
	}
	b.data[key] = value
	return nil
}

// read returns at most maxData+1 bytes of a file, because the input may never end.
func (b *dataBuilder) read(path string) ([]byte, error) {
	from := b.s.Stdin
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

// collectData reads the data specified by the flags.
func collectData(s *cmdutil.Session, c *cli.Context) (*dataBuilder, error) {
	b := &dataBuilder{s: s, data: map[string][]byte{}}
	literals, files, envFiles := c.StringSlice("from-literal"), c.StringSlice("from-file"), c.StringSlice("from-env-file")
	if len(envFiles) > 0 && len(literals)+len(files) > 0 {
		return nil, clierr.Usage("", "--from-env-file cannot be used with --from-literal or --from-file")
	}
	for i, text := range literals {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return nil, clierr.Usage("", "--from-literal argument %d is not in the form KEY=VALUE", i+1)
		}
		if err := b.add("--from-literal", key, []byte(value)); err != nil {
			return nil, err
		}
	}
	for _, text := range files {
		if err := b.addFile(text); err != nil {
			return nil, err
		}
	}
	for _, path := range envFiles {
		if err := b.addEnvFile(path); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// addFile adds [KEY=]PATH. For a directory, it adds the regular files directly inside it.
func (b *dataBuilder) addFile(text string) error {
	key, path, named := strings.Cut(text, "=")
	if !named {
		path = text
		key = filepath.Base(text)
	}
	if path == "" || key == "" || path == "-" && !named {
		return clierr.Usage("", "--from-file %q: expected PATH or KEY=PATH", text)
	}
	if info, err := os.Stat(path); path == "-" || err != nil || !info.IsDir() {
		value, err := b.read(path)
		if err != nil {
			return err
		}
		return b.add("--from-file "+path, key, value)
	}
	if named {
		return clierr.Usage("omit the key", "--from-file %q: a directory cannot have a key; its file names are the keys", text)
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return clierr.Unreadable(err)
	}
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		name := filepath.Join(path, e.Name())
		value, err := b.read(name)
		if err != nil {
			return err
		}
		if err := b.add("--from-file "+name, e.Name(), value); err != nil {
			return err
		}
	}
	return nil
}

// addEnvFile adds an env file. Each line is a literal KEY=VALUE, a KEY whose value comes from the
// local environment, or a # comment.
func (b *dataBuilder) addEnvFile(path string) error {
	text, err := b.read(path)
	if err != nil {
		return err
	}
	if len(text) > maxData {
		return clierr.Usage("", "%s is larger than %d MiB", path, maxData>>20)
	}
	text = textutil.Decode(text)
	if !utf8.Valid(text) {
		return clierr.Usage("use --from-file instead", "%s is not a UTF-8 text file", path)
	}
	if line := textutil.LineWithLoneCR(string(text)); line > 0 {
		b.s.Warn([]string{fmt.Sprintf("%s:%d: %s", path, line, textutil.LoneCRWarning)})
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		line = bytes.TrimLeftFunc(bytes.TrimRight(line, "\r\n"), unicode.IsSpace)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		key, value, ok := strings.Cut(string(line), "=")
		if !variableName().MatchString(key) {
			return clierr.Usage("", "%s:%d: expected KEY=VALUE, with only letters, digits, '-', '_' and '.' in the key", path, number)
		}
		if !ok {
			value = os.Getenv(key)
		}
		if err := b.add(fmt.Sprintf("%s:%d", path, number), key, []byte(value)); err != nil {
			return err
		}
	}
	return nil
}

func createConfigMap(s *cmdutil.Session, c *cli.Context) error {
	return create(s, c, "configmap", func() (dataObject, error) {
		object := dataObject{Kind: "ConfigMap"}
		b, err := collectData(s, c)
		if err != nil {
			return object, err
		}
		text := map[string]string{}
		for key, value := range b.data {
			if utf8.Valid(value) {
				text[key] = string(value)
				delete(b.data, key)
			}
		}

		object.BinaryData = b.data
		if len(text) > 0 {
			object.Data = text
		}
		return object, nil
	})
}

func createGeneric(s *cmdutil.Session, c *cli.Context) error {
	return create(s, c, "secret", func() (dataObject, error) {
		b, err := collectData(s, c)
		if err != nil {
			return dataObject{}, err
		}
		for _, key := range c.StringSlice("random") {
			if err := b.add("--random", key, []byte(rand.Text())); err != nil {
				return dataObject{}, err
			}
		}
		return newSecret(c.String("type"), b.data), nil
	})
}

func newSecret(kind string, data map[string][]byte) dataObject {
	object := dataObject{Kind: "Secret", Type: kind}
	if len(data) > 0 {
		object.Data = data
	}
	return object
}

func createRegistry(s *cmdutil.Session, c *cli.Context) error {
	return create(s, c, "secret", func() (dataObject, error) {
		const kind, key = "kubernetes.io/dockerconfigjson", ".dockerconfigjson"
		b := &dataBuilder{s: s, data: map[string][]byte{}}
		user, password := c.String("docker-username"), c.String("docker-password")
		if file := c.String("from-file"); file != "" {
			if user+password != "" {
				return dataObject{}, clierr.Usage("", "--from-file cannot be used with --docker-username or --docker-password")
			}
			value, err := b.read(strings.TrimPrefix(file, key+"="))
			if err != nil {
				return dataObject{}, err
			}
			err = b.add("--from-file", key, value)
			return newSecret(kind, b.data), err
		}
		if user == "" || password == "" {
			return dataObject{}, clierr.MissingArg(c, "--docker-username and --docker-password, or --from-file")
		}
		if password == "-" {
			value, err := b.read("-")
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
			return dataObject{}, fmt.Errorf("encode credentials: %w", err)
		}
		err = b.add("--docker-password", key, value)
		return newSecret(kind, b.data), err
	})
}

func createTLS(s *cmdutil.Session, c *cli.Context) error {
	return create(s, c, "secret", func() (dataObject, error) {
		b := &dataBuilder{s: s, data: map[string][]byte{}}
		if c.String("cert") == "" || c.String("key") == "" {
			return dataObject{}, clierr.MissingArg(c, "--cert and --key")
		}
		for _, f := range [][2]string{{"cert", "tls.crt"}, {"key", "tls.key"}} {
			value, err := b.read(c.String(f[0]))
			if err != nil {
				return dataObject{}, err
			}
			if err := b.add("--"+f[0], f[1], value); err != nil {
				return dataObject{}, err
			}
		}
		if _, err := tls.X509KeyPair(b.data["tls.crt"], b.data["tls.key"]); err != nil {
			return dataObject{}, clierr.Usage("", "--cert and --key are not a valid key pair: %s", strings.TrimPrefix(err.Error(), "tls: "))
		}
		return newSecret("kubernetes.io/tls", b.data), nil
	})
}
