package manifest

import (
	"bytes"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// FromProject returns the manifest of all objects of a project.
func FromProject(project *compose.Manifest) (*Manifest, error) {
	documents, err := project.Documents()
	if err != nil {
		return nil, err
	}
	return FromDocuments(project, documents), nil
}

// FromDocuments joins some of a project's documents into a manifest.
func FromDocuments(project *compose.Manifest, documents []compose.Document) *Manifest {
	m := &Manifest{Name: MultiFileName, Project: project, Documents: documents}
	var all bytes.Buffer
	for i, document := range documents {
		if i > 0 {
			all.WriteString("---\n")
		}
		m.Parts = append(m.Parts, Part{Name: document.At, Line: bytes.Count(all.Bytes(), []byte("\n")) + 1})
		all.Write(document.Text)
	}
	m.Data = all.Bytes()
	return m
}

// NewRequest returns a copy of base for the manifest m, without pruning.
func NewRequest(m *Manifest, base *skeinv1.ApplyRequest) *skeinv1.ApplyRequest {
	request := proto.CloneOf(base)
	request.Manifest = m.Data
	request.Filename = m.Name
	request.PruneSelector = ""
	return request
}

// ValidationError returns a usage error for each note.
func ValidationError(notes []compose.Note) error {
	all := make([]error, 0, len(notes))
	for _, note := range notes {
		all = append(all, clierr.Usage(note.Hint, "%s", note))
	}
	return clierr.Join(all)
}

// ActionsByObject returns the action that an apply takes for each object, by Document.Object.
func ActionsByObject(resp *skeinv1.ApplyResponse) map[string]string {
	actions := map[string]string{}
	for _, applied := range resp.GetApplied() {
		actions[resource.FormatRef(applied.GetObject())] = applied.GetAction()
	}
	return actions
}

// Services returns the services that the documents of a project start.
func Services(m *Manifest) []string {
	var names []string
	for _, d := range m.Documents {
		if d.Service != "" {
			names = append(names, d.Service)
		}
	}
	return names
}

// IsFiles reports whether a document is a Secret or a ConfigMap.
func IsFiles(d compose.Document) bool {
	return strings.HasPrefix(d.Object, "secret/") || strings.HasPrefix(d.Object, "configmap/")
}
