package spec

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/apifields"
)

// fieldOrder is the conventional order of the fields of a manifest. Other fields follow alphabetically.
var fieldOrder = strings.Fields(`
	apiVersion kind metadata spec name namespace labels annotations
	replicas selector strategy schedule timeZone concurrencyPolicy jobTemplate backoffLimit template
	restartPolicy hostname containers volumes
	image command args ports env accessModes resources readinessProbe volumeMounts
	httpGet tcpSocket requests limits`)

// userKeyed lists the fields whose keys the user chooses.
var userKeyed = []string{"labels", "annotations", "matchLabels"}

// Marshal returns the fields that a workload or a claim sets, as JSON in conventional manifest order.
func Marshal(object any) ([]byte, error) {
	var buf bytes.Buffer
	if err := writeJSON(&buf, "", apifields.Encode(object)); err != nil {
		return nil, fmt.Errorf("encode %T: %w", object, err)
	}
	return buf.Bytes(), nil
}

func writeJSON(buf *bytes.Buffer, field string, value any) error {
	switch v := value.(type) {
	case []any:
		return writeList(buf, v)
	case map[string]any:
		if !slices.Contains(userKeyed, field) {
			return writeStruct(buf, field, v)
		}
	}

	text, err := json.Marshal(value)
	buf.Write(text)
	return err
}

func writeList(buf *bytes.Buffer, items []any) error {
	buf.WriteByte('[')
	for i, item := range items {
		if i > 0 {
			buf.WriteByte(',')
		}
		if err := writeJSON(buf, "", item); err != nil {
			return err
		}
	}
	buf.WriteByte(']')
	return nil
}

func writeStruct(buf *bytes.Buffer, field string, fields map[string]any) error {
	if field == "template" && fields["metadata"] == nil { // it shows where the labels belong
		fields["metadata"] = map[string]any{}
	}

	buf.WriteByte('{')
	for i, name := range slices.SortedFunc(maps.Keys(fields), compareFields) {
		if i > 0 {
			buf.WriteByte(',')
		}
		fmt.Fprintf(buf, "%q:", name)
		if err := writeJSON(buf, name, fields[name]); err != nil {
			return err
		}
	}
	buf.WriteByte('}')
	return nil
}

func compareFields(a, b string) int {
	rank := func(name string) int {
		if i := slices.Index(fieldOrder, name); i >= 0 {
			return i
		}
		return len(fieldOrder)
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b))
}
