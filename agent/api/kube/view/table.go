package view

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// A column is one column of a table, with the function that computes its cells.
type column struct {
	metav1.TableColumnDefinition
	cell func(object.Object) any
}

func newColumn[T object.Object, V any](name, cellType string, cell func(T) V) column {
	return column{metav1.TableColumnDefinition{Name: name, Type: cellType}, func(obj object.Object) any { return cell(obj.(T)) }}
}

func text[T object.Object](name string, cell func(T) string) column {
	return newColumn(name, "string", cell)
}

func integer[T object.Object](name string, cell func(T) int64) column {
	return newColumn(name, "integer", cell)
}

// wide returns a column that kubectl only prints with "-o wide".
func (c column) wide() column {
	c.Priority = 1
	return c
}

// numeric converts the cells of a text column to numbers.
func (c column) numeric() column {
	cell := c.cell
	c.Type, c.cell = "integer", func(obj object.Object) any {
		value := cell(obj)
		if n, err := strconv.ParseInt(value.(string), 10, 64); err == nil {
			return n
		}
		return value
	}
	return c
}

var (
	nameColumn = column{metav1.TableColumnDefinition{Name: "Name", Type: "string", Format: "name"}, func(obj object.Object) any { return obj.GetName() }}
	ageColumn  = text("Age", func(obj object.Object) string { return age(obj.GetCreationTimestamp().Time) })

	createdColumn = newColumn("Created At", "date", func(obj object.Object) string { return kind.Stamp(obj.GetCreationTimestamp().Time) })
)

func age(t time.Time) string {
	if t.IsZero() {
		return "<unknown>"
	}
	return duration.HumanDuration(time.Since(t))
}

// same returns a column whose cells are those of the same column in "skein get".
func same(name string) column {
	upper := strings.ToUpper(name)
	return text(name, func(obj object.Object) string {
		columns := object.KindOf(obj).Columns
		return columns[slices.IndexFunc(columns, func(c kind.Column) bool { return c.Name == upper })].Cell(obj, &kind.TableOptions{Now: time.Now()})
	})
}

func table(columns ...column) func([]runtime.Object) (*metav1.Table, error) {
	return func(objs []runtime.Object) (*metav1.Table, error) {
		out := &metav1.Table{Rows: make([]metav1.TableRow, len(objs))}
		for _, c := range columns {
			out.ColumnDefinitions = append(out.ColumnDefinitions, c.TableColumnDefinition)
		}
		for i, obj := range objs {
			out.Rows[i].Cells = make([]any, len(columns))
			for j, c := range columns {
				out.Rows[i].Cells[j] = c.cell(obj.(object.Object))
			}
		}
		return out, nil
	}
}

// tableOf returns the table of a kind. skein's own kinds have the same columns as in "skein get".
func tableOf(k *object.Kind) func([]runtime.Object) (*metav1.Table, error) {
	columns := sync.OnceValue(func() []column {
		if columns := kubernetesColumns(k.Name); columns != nil {
			return columns
		}
		out := []column{nameColumn}
		for _, c := range k.Columns {
			switch {
			case c.Name == "NAME" || c.Name == kind.ColumnAge:
			case c.Wide:
				out = append(out, same(c.Name).wide())
			default:
				out = append(out, same(c.Name))
			}
		}
		return append(out, ageColumn)
	})
	return func(objs []runtime.Object) (*metav1.Table, error) { return table(columns()...)(objs) }
}

// controllerText returns the controller of an object, such as "daemonset.apps/logs".
func controllerText(obj object.Object) string {
	owner := metav1.GetControllerOfNoCopy(obj)
	if owner == nil {
		return kind.None
	}
	return strings.ToLower(schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind().String()) + "/" + owner.Name
}
