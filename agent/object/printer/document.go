package printer

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Document formats rows as JSON, YAML or kind/name lines. JSON and YAML output is a List, unless
// single is set and there is exactly one row. Managed fields are omitted.
func Document(rows []*state.Row, format skeinv1.Format, single bool) ([]byte, error) {
	return document(rows, format, single, func(meta map[string]any) {
		delete(meta, "managedFields")
		annotations, _ := meta["annotations"].(map[string]any)
		delete(annotations, object.AnnotationAppliedBy)
		if len(annotations) == 0 {
			delete(meta, "annotations")
		}
	})
}

// DocumentWithManagedFields is like Document but includes managed fields.
func DocumentWithManagedFields(rows []*state.Row, format skeinv1.Format, single bool) ([]byte, error) {
	return document(rows, format, single, func(map[string]any) {})
}

func document(rows []*state.Row, format skeinv1.Format, single bool, edit func(meta map[string]any)) ([]byte, error) {
	if format == skeinv1.Format_FORMAT_NAME {
		return names(rows), nil
	}
	items := make([]any, len(rows))
	for i, row := range rows {
		body, err := displayBody(row, edit)
		if err != nil {
			return nil, err
		}
		items[i] = body
	}
	var doc any = map[string]any{"apiVersion": "v1", "kind": "List", "items": items}
	if single && len(items) == 1 {
		doc = items[0]
	}
	var out bytes.Buffer
	switch format {
	case skeinv1.Format_FORMAT_JSON:
		e := json.NewEncoder(&out)
		e.SetEscapeHTML(false)
		e.SetIndent("", "    ")
		if err := e.Encode(doc); err != nil {
			return nil, fmt.Errorf("write JSON: %w", err)
		}
	case skeinv1.Format_FORMAT_YAML:
		return asYAML(doc)
	default:
		return nil, fmt.Errorf("%s is not a document format", format)
	}
	return out.Bytes(), nil
}

func asYAML(doc any) ([]byte, error) {
	var out bytes.Buffer
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	e.CompactSeqIndent()
	if err := e.Encode(convertNumbers(doc)); err != nil {
		return nil, fmt.Errorf("write YAML: %w", err)
	}
	if err := e.Close(); err != nil {
		return nil, fmt.Errorf("write YAML: %w", err)
	}
	return out.Bytes(), nil
}

func names(rows []*state.Row) []byte {
	var out bytes.Buffer
	for _, row := range rows {
		kindName := strings.ToLower(row.Key.Kind)
		if k, ok := object.KindsByName[row.Key.Kind]; ok {
			kindName = k.Singular
		} else if obj, err := object.DecodeAny(row); err == nil {
			kindName = object.KindOf(obj).Singular
		}
		out.WriteString(kindName + "/" + row.Key.Name + "\n")
	}
	return out.Bytes()
}

// displayBody returns the object in a row for display. It keeps every stored field, even those
// unknown to this agent, and adds the resource version if the object has been stored.
func displayBody(row *state.Row, edit func(meta map[string]any)) (map[string]any, error) {
	var body map[string]any
	if err := object.DecodeMap(row.Body, &body); err != nil {
		return nil, fmt.Errorf("decode %s: %w", row.Key, err)
	}
	meta, ok := body["metadata"].(map[string]any)
	if !ok {
		return nil, fmt.Errorf("decode %s: missing metadata", row.Key)
	}
	if row.Version > 0 {
		meta["resourceVersion"] = strconv.FormatUint(row.Version, 10)
	}
	edit(meta)
	return body, nil
}

// convertNumbers converts JSON numbers to Go numbers, so that YAML does not quote them.
func convertNumbers(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for name, field := range v {
			v[name] = convertNumbers(field)
		}
	case []any:
		for i, item := range v {
			v[i] = convertNumbers(item)
		}
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n
		}
		if f, err := v.Float64(); err == nil {
			return f
		}
		return v.String()
	}
	return v
}
