// Package kubeconfig writes the configuration files of Kubernetes clients. It edits existing files
// as YAML trees, so that their other entries, unknown fields and comments are preserved.
package kubeconfig

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// An Entry is a cluster, a user and a context that share one name.
type Entry struct {
	Name          string
	Server        string
	CA            []byte // PEM
	TLSServerName string // empty if the certificate is valid for the server's address
	Token         string
	Namespace     string
}

// Print writes a kubeconfig that has only e.
func Print(w io.Writer, e Entry) error {
	doc, err := parse(nil)
	if err != nil {
		return err
	}
	return encode(w, doc, e)
}

// A File is a kubeconfig file, which may not exist yet.
type File struct {
	Path string
	// ShadowedBy is a file that precedes this one in $KUBECONFIG and selects another context.
	ShadowedBy string
}

// Open returns the file in which to store the entry with the given name. Clients use the first
// definition of a name, so that is the first file in $KUBECONFIG that has the context. Otherwise it
// is the first file that exists, or the last one listed, as with kubectl.
func Open(name string) (*File, error) {
	paths := slices.DeleteFunc(filepath.SplitList(os.Getenv("KUBECONFIG")), func(p string) bool { return p == "" })
	if len(paths) == 0 {
		home, err := os.UserHomeDir()
		if err != nil {
			return nil, clierr.Failed("set KUBECONFIG to the path of a file", "find home directory: %s", err)
		}
		paths = []string{filepath.Join(home, ".kube", "config")}
	}
	var first *File
	selecting := "" // the first file that has a current context, unless that is name
	selected := false
	for _, path := range paths {
		doc, exists, err := read(path)
		if err != nil {
			return nil, err
		}
		root := doc.Content[0]
		if contexts := field(root, "contexts"); contexts != nil && indexOf(contexts, name) >= 0 {
			return &File{Path: path, ShadowedBy: selecting}, nil
		}
		if exists && first == nil {
			first = &File{Path: path}
		}
		if current := field(root, "current-context"); !selected && current != nil && current.Value != "" {
			selected = true
			if current.Value != name {
				selecting = path
			}
		}
	}
	if first == nil {
		first = &File{Path: paths[len(paths)-1]}
	}
	return first, nil
}

// Merge adds or replaces e and makes it the current context. It replaces the file atomically, and
// only the owner can read the result. If the path is a symbolic link, Merge replaces its target.
func (f *File) Merge(e Entry) error {
	return f.update(func(w io.Writer, doc *yaml.Node) error { return encode(w, doc, e) })
}

// ReplaceServer changes the address of the cluster with the given name, if a kubeconfig has one and
// its address is obsolete.
func ReplaceServer(name, server, tlsServerName string, obsolete func(server string) bool) error {
	f, err := Open(name)
	if err != nil {
		return err
	}
	cluster := func(doc *yaml.Node) *yaml.Node {
		if list := field(doc.Content[0], "clusters"); list != nil && indexOf(list, name) >= 0 {
			if c := field(list.Content[indexOf(list, name)], "cluster"); c != nil && obsolete(ensureField(c, "server").Value) {
				return c
			}
		}
		return nil
	}
	if doc, _, err := read(f.Path); err != nil || cluster(doc) == nil {
		return err
	}
	return f.update(func(w io.Writer, doc *yaml.Node) error {
		if c := cluster(doc); c != nil {
			ensureField(c, "server").SetString(server)
			ensureField(c, "tls-server-name").SetString(tlsServerName)
		}
		return write(w, doc)
	})
}

// update replaces the file with the output of change, while holding the file's lock.
func (f *File) update(change func(io.Writer, *yaml.Node) error) (err error) {
	if err := os.MkdirAll(filepath.Dir(f.Path), 0o700); err != nil {
		return fmt.Errorf("write kubeconfig: %w", err)
	}
	lockPath := f.Path + ".lock" // kubectl uses the same lock
	lock, err := os.OpenFile(lockPath, os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return clierr.Failed("try again; if no other program is writing the file, remove "+lockPath, "%s is locked", f.Path)
	}
	if err != nil {
		return fmt.Errorf("write kubeconfig: %w", err)
	}
	defer func() { err = errors.Join(err, lock.Close(), os.Remove(lockPath)) }()
	doc, exists, err := read(f.Path)
	if err != nil {
		return err
	}
	path := f.Path
	if exists {
		if path, err = filepath.EvalSymlinks(path); err != nil {
			return fmt.Errorf("write kubeconfig: %w", err)
		}
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
			return clierr.Failed("set KUBECONFIG to the path of a file", "%s is not a regular file", f.Path)
		}
	}
	if err := atomicfile.ReplaceShared(path, func(out *os.File) error { return change(out, doc) }); err != nil {
		return fmt.Errorf("write kubeconfig: %w", err)
	}
	return nil
}

func read(path string) (doc *yaml.Node, exists bool, err error) {
	data, err := os.ReadFile(path)
	exists = err == nil
	if !exists && !errors.Is(err, fs.ErrNotExist) {
		return nil, false, clierr.Failed("", "read kubeconfig: %s", err)
	}
	if doc, err = parse(data); err != nil {
		return nil, false, clierr.Failed("fix that file, or set KUBECONFIG to another path", "%s is not a kubeconfig: %s", path, err)
	}
	return doc, exists, nil
}

// parse returns a document whose root is a mapping.
func parse(data []byte) (*yaml.Node, error) {
	var doc yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	err := decoder.Decode(&doc)
	if errors.Is(err, io.EOF) {
		return parse(slices.Concat(data, []byte("\napiVersion: v1\nkind: Config\n")))
	}
	if err != nil {
		return nil, err
	}
	if !errors.Is(decoder.Decode(new(yaml.Node)), io.EOF) {
		return nil, errors.New("it has more than one document")
	}
	root := doc.Content[0]
	if kind := field(root, "kind"); root.Kind != yaml.MappingNode || kind != nil && kind.Value != "Config" {
		return nil, errors.New("expected an object of kind Config")
	}
	for _, key := range []string{"clusters", "users", "contexts"} {
		if list := field(root, key); list != nil && list.Kind != yaml.SequenceNode && list.Tag != "!!null" {
			return nil, fmt.Errorf("%s is not a list", key)
		}
	}
	return &doc, nil
}

// encode merges e into doc and writes the result.
func encode(w io.Writer, doc *yaml.Node, e Entry) error {
	root := doc.Content[0]
	cluster := map[string]string{"server": e.Server, "certificate-authority-data": base64.StdEncoding.EncodeToString(e.CA)}
	if e.TLSServerName != "" {
		cluster["tls-server-name"] = e.TLSServerName
	}
	for _, part := range []struct {
		key   string
		value map[string]string
	}{
		{"cluster", cluster},
		{"user", map[string]string{"token": e.Token}},
		{"context", map[string]string{"cluster": e.Name, "user": e.Name, "namespace": e.Namespace}},
	} {
		item := new(yaml.Node)
		if err := item.Encode(map[string]any{"name": e.Name, part.key: part.value}); err != nil {
			return err
		}
		list := ensureField(root, part.key+"s")
		if len(list.Content) == 0 {
			*list = yaml.Node{Kind: yaml.SequenceNode}
		}
		if i := indexOf(list, e.Name); i >= 0 {
			list.Content[i] = item
		} else {
			list.Content = append(list.Content, item)
		}
	}
	ensureField(root, "current-context").SetString(e.Name)
	return write(w, doc)
}

func write(w io.Writer, doc *yaml.Node) error {
	doc.Content[0].Style = 0 // a file that starts with a brace would be read as JSON
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	return errors.Join(encoder.Encode(doc), encoder.Close())
}

// field returns the value of a key in a mapping, or nil.
func field(mapping *yaml.Node, key string) *yaml.Node {
	for i := 0; mapping.Kind == yaml.MappingNode && i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			return mapping.Content[i+1]
		}
	}
	return nil
}

func ensureField(mapping *yaml.Node, key string) *yaml.Node {
	value := field(mapping, key)
	if value == nil {
		value = new(yaml.Node)
		mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, value)
	}
	return value
}

// indexOf returns the position of the list item with the given name, or -1.
func indexOf(list *yaml.Node, name string) int {
	return slices.IndexFunc(list.Content, func(item *yaml.Node) bool {
		value := field(item, "name")
		return value != nil && value.Value == name
	})
}
