package compose

import (
	"bytes"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Document is an object encoded as YAML, ready to send or print.
type Document struct {
	Text    []byte
	At      string // source line in the Compose file
	Object  string // kind and name, such as deployment/web
	Service string // the service that this workload runs; "" for other objects
}

// Documents encodes the objects as YAML.
func (m *Manifest) Documents() ([]Document, error) {
	out := make([]Document, 0, len(m.Objects))
	for _, o := range m.Objects {
		var text bytes.Buffer
		encoder := yaml.NewEncoder(&text)
		encoder.SetIndent(2)
		if err := encoder.Encode(o.Fields); err != nil {
			return nil, fmt.Errorf("encode the object for %s: %w", o.At, err)
		}
		out = append(out, Document{Text: text.Bytes(), At: o.At, Object: o.ref(), Service: o.Service})
	}
	return out, nil
}

// Secrets returns the names of the Secrets whose contents are in the manifest.
func (m *Manifest) Secrets() []string {
	var out []string
	for _, o := range m.Objects {
		if name, ok := strings.CutPrefix(o.ref(), "secret/"); ok {
			out = append(out, name)
		}
	}
	return out
}
