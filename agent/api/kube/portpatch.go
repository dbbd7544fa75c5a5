package kube

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// portOrder is the directive in which a generated strategic merge patch lists the numbers of all
// ports that the client expects in the result.
const portOrder = "$setElementOrder/ports"

type patchKey struct{}

// recordPatch makes the body of a strategic merge patch available to checkPatchedPorts.
func recordPatch(r *http.Request) *http.Request {
	if r.Method != http.MethodPatch || !strings.HasPrefix(r.Header.Get("Content-Type"), string(types.StrategicMergePatchType)) {
		return r
	}
	patch := new(bytes.Buffer)
	r = r.WithContext(context.WithValue(r.Context(), patchKey{}, patch))
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.TeeReader(r.Body, patch), r.Body}
	return r
}

// checkPatchedPorts returns an error if the request's patch has lost a port in patched. A strategic
// merge identifies a port by its number alone, so 53/TCP overwrites 53/UDP. The patches of kubectl
// apply are exempt, because the store restores their ports from the last applied configuration.
func checkPatchedPorts(ctx context.Context, patched runtime.Object) *field.Error {
	body, _ := ctx.Value(patchKey{}).(*bytes.Buffer)
	if body == nil || !bytes.Contains(body.Bytes(), []byte(portOrder)) || bytes.Contains(body.Bytes(), []byte(corev1.LastAppliedConfigAnnotation)) {
		return nil
	}
	var patch, result map[string]any
	encoded, err := json.Marshal(patched)
	if err != nil || json.Unmarshal(encoded, &result) != nil || json.Unmarshal(body.Bytes(), &patch) != nil {
		return nil //nolint:nilerr // the handler has already decoded both
	}
	return lostPort(nil, patch, result)
}

// lostPort compares a part of a patch with the same part of its result.
func lostPort(path *field.Path, patch, result map[string]any) *field.Error {
	expected, changed, got := countPorts(patch[portOrder]), countPorts(patch["ports"]), countPorts(result["ports"])
	for number := range changed {
		if got[number] < expected[number] {
			return field.Forbidden(path.Child("ports"), fmt.Sprintf("a strategic merge patch cannot tell apart ports that share the number %d, "+
				"and would remove one; use kubectl apply, kubectl replace or server-side apply", number))
		}
	}
	for key, value := range patch {
		if inner, ok := value.(map[string]any); ok {
			merged, _ := result[key].(map[string]any)
			if err := lostPort(path.Child(key), inner, merged); err != nil {
				return err
			}
		} else if key == "containers" || key == "initContainers" {
			merged := byName(result[key])
			for name, container := range byName(value) {
				if err := lostPort(path.Child(key).Key(name), container, merged[name]); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// countPorts returns how often each number occurs in a list of Service or container ports.
func countPorts(list any) map[int]int {
	counts := map[int]int{}
	items, _ := list.([]any)
	for _, item := range items {
		port, _ := item.(map[string]any)
		for _, key := range []string{"port", "containerPort"} {
			if number, ok := port[key].(float64); ok {
				counts[int(number)]++
			}
		}
	}
	return counts
}

func byName(list any) map[string]map[string]any {
	out := map[string]map[string]any{}
	items, _ := list.([]any)
	for _, item := range items {
		fields, _ := item.(map[string]any)
		if name, ok := fields["name"].(string); ok {
			out[name] = fields
		}
	}
	return out
}
