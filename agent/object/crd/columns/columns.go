// Package columns evaluates the printer columns of a CustomResourceDefinition.
package columns

import (
	"context"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/registry/customresource/tableconvertor"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// Table returns a table with one row for each object. Its first column is the name. The others are
// the given ones, or the age if there are none. A cell is nil if the object has no such value.
func Table(columns []apiextensionsv1.CustomResourceColumnDefinition, objs []unstructured.Unstructured) (*metav1.Table, error) {
	if len(columns) == 0 {
		columns = []apiextensionsv1.CustomResourceColumnDefinition{{
			Name: "Age", Type: "date", JSONPath: ".metadata.creationTimestamp", Description: "The time since the object was created.",
		}}
	}
	// Validation accepts some paths that cannot be parsed. As in Kubernetes, the table then has the
	// columns before that one. A convertor is not safe for concurrent use, so none is kept.
	convertor, _ := tableconvertor.New(columns)
	return convertor.ConvertToTable(context.Background(), &unstructured.UnstructuredList{Items: objs}, nil)
}
