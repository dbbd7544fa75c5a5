package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"

	"k8s.io/client-go/util/jsonpath"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// What -o of lists takes, in an error and its hint.
const (
	formatWords  = "wide, json, yaml or name"
	formatShapes = "or what you want to see of them: -o jsonpath=TEMPLATE, -o go-template=TEMPLATE, -o custom-columns=NAME:PATH,…"
)

// shapes are the formats that say what to print.
var shapes = []string{"jsonpath", "jsonpath-as-json", "go-template", "template", "custom-columns"}

var Formats = map[string]skeinv1.Format{
	"":     skeinv1.Format_FORMAT_UNSPECIFIED,
	"wide": skeinv1.Format_FORMAT_WIDE,
	"json": skeinv1.Format_FORMAT_JSON,
	"yaml": skeinv1.Format_FORMAT_YAML,
	"name": skeinv1.Format_FORMAT_NAME,
}

// A CustomFormat is what a person makes of objects themselves: text by a template, or
// columns of their own.
type CustomFormat struct {
	kind     string // as -o names it
	template interface {
		Execute(w io.Writer, object any) error
	}
	Columns []ShapeColumn // of custom-columns=
}

// ColumnsOrNil is nil where there is no shape.
func (s *CustomFormat) ColumnsOrNil() []ShapeColumn {
	if s == nil {
		return nil
	}
	return s.Columns
}

type ShapeColumn struct {
	Name string
	path *jsonpath.JSONPath
}

// ParseFormat reads -o. A shape is made from the JSON of objects.
func ParseFormat(output string) (skeinv1.Format, *CustomFormat, error) {
	if format, ok := Formats[output]; ok {
		return format, nil, nil
	}
	kind, text, given := strings.Cut(output, "=")
	if from, ok := strings.CutSuffix(kind, "-file"); ok && given {
		data, err := os.ReadFile(text)
		if err != nil {
			return 0, nil, clierr.Unreadable(err)
		}
		kind, text = from, string(data)
		if kind == "custom-columns" {
			text = columnsOfFile(text)
		}
	}
	made := &CustomFormat{kind: kind}
	var err error
	switch {
	case (kind == "jsonpath" || kind == "jsonpath-as-json") && given:
		var path *jsonpath.JSONPath
		if path, err = ParsePath("-o "+kind, text); err == nil {
			path.EnableJSONOutput(kind == "jsonpath-as-json")
		}
		made.template = path
	case (kind == "go-template" || kind == "template") && given:
		made.template, err = parseGoTemplate(text)
	case kind == "custom-columns" && given:
		made.Columns, err = parseColumns(text)
	case slices.Contains(shapes, strings.TrimSuffix(kind, "-file")):
		err = clierr.Usage("skein get pods -o jsonpath='{.items[*].metadata.name}'; -o custom-columns=NAME:.metadata.name,NODE:.spec.nodeName", "-o %s needs to be told what to print", kind)
	default:
		err = clierr.Usage(formatShapes, "there is no output format %q: want %s", output, formatWords)
	}
	return skeinv1.Format_FORMAT_JSON, made, err
}

// columnsOfFile reads a line of names over a line of paths.
func columnsOfFile(text string) string {
	names, paths, _ := strings.Cut(strings.TrimSpace(text), "\n")
	all := strings.Fields(paths)
	var columns []string
	for i, name := range strings.Fields(names) {
		column := name + ":"
		if i < len(all) {
			column += all[i]
		}
		columns = append(columns, column)
	}
	return strings.Join(columns, ",")
}

func parseColumns(text string) ([]ShapeColumn, error) {
	var columns []ShapeColumn
	for part := range strings.SplitSeq(text, ",") {
		name, path, _ := strings.Cut(part, ":")
		if path == "" { // without a name the column has an empty header
			return nil, clierr.Usage("", "-o custom-columns: %q: want NAME:PATH, such as NODE:.spec.nodeName", part)
		}
		parsed, err := ParseRelaxedPath("-o custom-columns", path)
		if err != nil {
			return nil, err
		}
		columns = append(columns, ShapeColumn{Name: name, path: parsed})
	}
	return columns, nil
}

// ParseRelaxedPath takes a path as kubectl does: .metadata.name, metadata.name or
// {.metadata.name}.
func ParseRelaxedPath(flag, path string) (*jsonpath.JSONPath, error) {
	path = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(path), "{"), "}")
	return ParsePath(flag, "{."+strings.TrimPrefix(path, ".")+"}")
}

func ParsePath(flag, text string) (*jsonpath.JSONPath, error) {
	path := jsonpath.New(flag).AllowMissingKeys(true)
	if err := path.Parse(text); err != nil {
		return nil, clierr.Usage("a path is written like {.metadata.name}, of each of several {.items[*].metadata.name}", "%s %q: %s", flag, text, err)
	}
	return path, nil
}

// Render fills in the template, which sees one object, or a List.
func (s *CustomFormat) Render(document []byte) ([]byte, error) {
	object, err := DecodeJSON(document)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	if err := s.template.Execute(&out, object); err != nil {
		return nil, clierr.Usage("", "-o %s: %s", s.kind, err)
	}
	return out.Bytes(), nil
}

// Rows are the person's own columns of each object.
func (s *CustomFormat) Rows(objects []json.RawMessage) ([][]string, error) {
	var rows [][]string
	for _, raw := range objects {
		object, err := DecodeJSON(raw)
		if err != nil {
			return nil, err
		}
		var row []string
		for _, column := range s.Columns {
			found, err := ValuesAt(column.path, object)
			if err != nil {
				return nil, clierr.Usage("", "-o custom-columns: %s: %s", column.Name, err)
			}
			row = append(row, FormatCell(column.path, found))
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// ValuesAt are those that a path leads to, none if there is nothing.
func ValuesAt(path *jsonpath.JSONPath, object any) ([]reflect.Value, error) {
	found, err := path.FindResults(object)
	if err != nil {
		return nil, err
	}
	var values []reflect.Value
	for _, some := range found {
		values = append(values, some...)
	}
	return values, nil
}

func FormatCell(path *jsonpath.JSONPath, values []reflect.Value) string {
	var texts []string
	for _, value := range values {
		var out bytes.Buffer
		if value.IsValid() && value.CanInterface() && value.Interface() != nil && path.PrintResults(&out, []reflect.Value{value}) == nil {
			texts = append(texts, textutil.Sanitize(strings.ReplaceAll(out.String(), "\n", " ")))
		}
	}
	if len(texts) == 0 {
		return "<none>"
	}
	return strings.Join(texts, ",")
}

// DecodeJSON reads JSON; whole numbers stay whole, else a large one is printed as 1e+06.
func DecodeJSON(document []byte) (any, error) {
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	var value any
	if err := decoder.Decode(&value); err != nil {
		return nil, fmt.Errorf("read the answer: %w", err)
	}
	return numbers(value), nil
}

func numbers(value any) any {
	switch v := value.(type) {
	case map[string]any:
		for name, field := range v {
			v[name] = numbers(field)
		}
	case []any:
		for i, item := range v {
			v[i] = numbers(item)
		}
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n
		}
		f, _ := v.Float64() // of JSON, so it is one
		return f
	}
	return value
}

// SplitList takes a document apart: a List is its items.
func SplitList(document []byte) ([]json.RawMessage, error) {
	var one struct {
		Kind  string            `json:"kind"`
		Items []json.RawMessage `json:"items"`
	}
	if err := json.Unmarshal(document, &one); err != nil {
		return nil, fmt.Errorf("read the answer: %w", err)
	}
	if one.Kind == "List" {
		return one.Items, nil
	}
	return []json.RawMessage{document}, nil
}
