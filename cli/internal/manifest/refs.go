package manifest

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// header holds the fields that identify an object in a manifest.
type header struct {
	APIVersion string `yaml:"apiVersion"`
	Kind       string `yaml:"kind"`
	Metadata   struct {
		Name      string `yaml:"name"`
		Namespace string `yaml:"namespace"`
	} `yaml:"metadata"`
	Items []header `yaml:"items"`
}

var yamlLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^yaml: line (\d+): `) })

// Refs returns the objects in a manifest, ignoring all fields except their identity.
func Refs(s *cmdutil.Session, m *Manifest, namespace string) ([]*skeinv1.ObjectRef, error) {
	var refs []*skeinv1.ObjectRef
	text := bytes.ReplaceAll(m.Data, []byte("\n\ufeff"), []byte("\n---\n")) // a byte-order mark starts a concatenated file
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var (
			top      header
			document yaml.Node
		)
		err := decoder.Decode(&document)
		if err == nil {
			dropRepeatedKeys(&document)
			err = document.Decode(&top)
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			text := m.Name + ": " + err.Error()
			if match := yamlLine().FindStringSubmatch(err.Error()); match != nil {
				text = m.Name + ":" + match[1] + ": " + err.Error()[len(match[0]):]
			}
			return nil, clierr.Usage(`run "skein apply --dry-run" on the same file for details`, "%s", m.LocateText(text))
		}
		objects := top.Items
		if objects == nil && top.Kind != "" {
			objects = []header{top}
		}
		for _, object := range objects {
			if object.Kind == "" || object.Metadata.Name == "" {
				return nil, clierr.Usage("", "%s: an object is missing its kind or name", m.Name)
			}
			ref := &skeinv1.ObjectRef{Kind: resource.KindInManifest(object.APIVersion, object.Kind), Namespace: object.Metadata.Namespace, Name: object.Metadata.Name}
			if ref.GetNamespace() == "" {
				ref.Namespace = namespace
			}
			if s.NamespaceSet && ref.GetNamespace() != namespace && !resource.LookupKind(ref.GetKind()).ClusterScoped {
				return nil, clierr.Usage("omit -n to use the namespace in the manifest",
					"%s is in namespace %s, not %s", resource.FormatRef(ref), ref.GetNamespace(), namespace)
			}
			refs = append(refs, ref)
		}
	}
	if len(refs) == 0 {
		return nil, clierr.Usage("", "%s contains no objects", m.Name)
	}
	return refs, nil
}

// dropRepeatedKeys keeps only the last value of each key in n's mappings, as the server does.
func dropRepeatedKeys(n *yaml.Node) {
	if n.Kind == yaml.MappingNode {
		var kept []*yaml.Node
		index := map[string]int{}
		for pair := range slices.Chunk(n.Content, 2) {
			if i, repeated := index[pair[0].Value]; repeated {
				copy(kept[i:], pair)
				continue
			}
			index[pair[0].Value] = len(kept)
			kept = append(kept, pair...)
		}
		n.Content = kept
	}
	for _, child := range n.Content {
		dropRepeatedKeys(child)
	}
}
