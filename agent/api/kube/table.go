package kube

import (
	"context"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/api/kube/resource"
)

// tableConvertor converts the objects of a resource to the Tables that kubectl prints.
type tableConvertor struct{ of *resource.Resource }

func (c tableConvertor) ConvertToTable(_ context.Context, obj, options runtime.Object) (*metav1.Table, error) {
	items := []runtime.Object{obj}
	var list metav1.ListMeta
	if l, ok := obj.(metav1.ListInterface); ok && meta.IsListType(obj) {
		var err error
		if items, err = meta.ExtractList(obj); err != nil {
			return nil, err
		}
		list = metav1.ListMeta{ResourceVersion: l.GetResourceVersion(), Continue: l.GetContinue(), RemainingItemCount: l.GetRemainingItemCount()}
	} else {
		list.ResourceVersion = accessor(obj).GetResourceVersion()
	}
	build := namesAndAges
	if c.of.Stored != nil && c.of.Stored.Table != nil {
		build = c.of.Stored.Table
		if len(items) == 1 && accessor(items[0]).GetName() == "" { // a bookmark lacks the fields that the columns show
			build = c.bookmark
		}
	}
	table, err := build(items)
	if err != nil {
		return nil, err
	}
	if len(table.Rows) != len(items) {
		return nil, fmt.Errorf("the table of %s has %d rows for %d objects", c.of.GroupResource(), len(table.Rows), len(items))
	}
	if table.Rows == nil {
		table.Rows = []metav1.TableRow{}
	}
	for i, item := range items {
		table.Rows[i].Object.Object = item
	}
	table.ListMeta = list
	if opt, ok := options.(*metav1.TableOptions); ok && opt != nil && opt.NoHeaders {
		table.ColumnDefinitions = nil
	}
	return table, nil
}

// bookmark returns a table with the resource's columns and one row of empty cells.
func (c tableConvertor) bookmark([]runtime.Object) (*metav1.Table, error) {
	table, err := c.of.Stored.Table(nil)
	if err != nil {
		return nil, err
	}
	table.Rows = []metav1.TableRow{{Cells: make([]any, len(table.ColumnDefinitions))}}
	return table, nil
}

func namesAndAges(objs []runtime.Object) (*metav1.Table, error) {
	table := &metav1.Table{ColumnDefinitions: []metav1.TableColumnDefinition{
		{Name: "Name", Type: "string", Format: "name", Description: "The name of the object."},
		{Name: "Age", Type: "string", Description: "The time since the object was created."},
	}}
	for _, obj := range objs {
		m := accessor(obj)
		age := "<unknown>"
		if created := m.GetCreationTimestamp(); !created.IsZero() {
			age = duration.HumanDuration(time.Since(created.Time))
		}
		table.Rows = append(table.Rows, metav1.TableRow{Cells: []any{m.GetName(), age}})
	}
	return table, nil
}
