package manifest

import (
	"net/netip"
	"reflect"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

var (
	quantityType    = reflect.TypeFor[resource.Quantity]()
	intOrStringType = reflect.TypeFor[intstr.IntOrString]()
	timeType        = reflect.TypeFor[metav1.Time]()
	microTimeType   = reflect.TypeFor[metav1.MicroTime]()
	fieldSetType    = reflect.TypeFor[metav1.FieldsV1]()
	bytesType       = reflect.TypeFor[[]byte]()
	rawType         = reflect.TypeFor[runtime.RawExtension]()
	addrType        = reflect.TypeFor[netip.Addr]()
	prefixType      = reflect.TypeFor[netip.Prefix]()
)

// isLeaf reports whether t is decoded as a single value, even if it is a struct or slice in Go.
func isLeaf(t reflect.Type) bool {
	switch t {
	case quantityType, intOrStringType, timeType, microTimeType, fieldSetType, bytesType, rawType, addrType, prefixType:
		return true
	}
	return t.Kind() != reflect.Struct && t.Kind() != reflect.Map && t.Kind() != reflect.Slice && t.Kind() != reflect.Pointer
}

// members holds the JSON fields of a struct by name, including those of embedded structs.
type members struct {
	types map[string]reflect.Type
	names []string
}

var memberCache sync.Map // reflect.Type -> *members

func membersOf(t reflect.Type) *members {
	if m, ok := memberCache.Load(t); ok {
		return m.(*members)
	}
	m := &members{types: make(map[string]reflect.Type)}
	m.collect(t)
	memberCache.Store(t, m)
	return m
}

func (m *members) collect(t reflect.Type) {
	for i := range t.NumField() {
		f := t.Field(i)
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case name == "-" || !f.IsExported():
		case name == "" && f.Anonymous:
			m.collect(f.Type)
		default:
			m.types[name] = f.Type
			m.names = append(m.names, name)
		}
	}
}
