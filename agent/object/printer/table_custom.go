package printer

import (
	"fmt"
	"slices"
	"strings"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/columns"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// CustomTable returns a table of custom objects with the printer columns of their definition.
func CustomTable(defined []apiextensionsv1.CustomResourceColumnDefinition, rows []*state.Row, opt object.TableOptions) (*skeinv1.Table, error) {
	if len(defined) == 0 {
		defined = []apiextensionsv1.CustomResourceColumnDefinition{{Name: kind.ColumnAge, Type: "date", JSONPath: ".metadata.creationTimestamp"}}
	}
	shown := slices.DeleteFunc(slices.Clone(defined), func(c apiextensionsv1.CustomResourceColumnDefinition) bool { return c.Priority > 0 && !opt.Wide })
	isDate := make([]bool, 1+len(shown)) // the first column is the name
	for i := range shown {
		isDate[1+i] = shown[i].Type == "date"
		if isDate[1+i] {
			shown[i].Type = "string" // the client computes the age
		}
	}
	objs := make([]unstructured.Unstructured, len(rows))
	for i, row := range rows {
		if err := objs[i].UnmarshalJSON(row.Body); err != nil {
			return nil, fmt.Errorf("decode %s: %w", row.Key, err)
		}
	}
	table, err := columns.Table(shown, objs)
	if err != nil {
		return nil, err
	}
	width := min(len(table.ColumnDefinitions), len(isDate))
	out := &skeinv1.Table{}
	if opt.Namespaces {
		out.Columns = append(out.Columns, "NAMESPACE")
	}
	for _, c := range table.ColumnDefinitions[:width] {
		out.Columns = append(out.Columns, strings.ToUpper(c.Name))
	}
	for i, row := range rows {
		r := &skeinv1.TableRow{Key: RowKey(row.Key)}
		if opt.Namespaces {
			r.Cells = append(r.Cells, row.Key.Namespace)
		}
		for j, value := range table.Rows[i].Cells[:width] {
			text := ""
			if value != nil {
				text = kind.OneLine(fmt.Sprint(value))
			}
			// Clients display every RFC 3339 time as an age, which is wrong for an expiry date.
			if at, err := time.Parse(time.RFC3339, text); err == nil && (!isDate[j] || at.After(opt.Now.Add(time.Minute))) {
				text = at.UTC().Format(time.DateTime + " MST")
			}
			r.Cells = append(r.Cells, kind.OrNone(text))
		}
		out.Rows = append(out.Rows, r)
	}
	return out, nil
}
