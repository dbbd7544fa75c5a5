package clusterbackups

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// A renamer moves objects to another namespace, together with their references to their own
// namespace. A reference that stayed would connect the copy to the original.
type renamer struct {
	from, into string
	services   map[string]bool // the names of the namespace's Services
	project    bool            // the namespace holds a Compose project
}

const (
	labelPartOf           = "app.kubernetes.io/part-of" // of a Compose project; equals the namespace
	annotationComposeFile = "com.docker.compose.project.config_files"
	annotationHelmRelease = "meta.helm.sh/release-namespace"
	// A label with this prefix admits a Pod to a Compose network of any project.
	labelSharedNetwork = "network.compose.skein.dev/"
	labelNamedNetworks = labelSharedNetwork + "by-name"
)

func newRenamer(list objects, from, into string) renamer {
	n := renamer{from: from, into: into, services: map[string]bool{}}
	for _, svc := range all[*corev1.Service](list) {
		n.services[svc.Name] = true
		for _, alias := range podspec.SplitList(svc.Annotations[networking.AnnotationNames]) {
			n.services[alias] = true
		}
	}
	for _, ns := range all[*corev1.Namespace](list) {
		_, n.project = ns.Annotations[annotationComposeFile]
	}
	return n
}

// rename returns a moved copy of obj, and describes the changes that the user should know about.
func (n *renamer) rename(obj object.Object) (object.Object, []string, error) {
	encoded, err := object.EncodePlaintext(obj)
	if err != nil {
		return nil, nil, err
	}
	var fields map[string]any
	if err := object.DecodeMap(encoded.GetBody(), &fields); err != nil {
		return nil, nil, err
	}
	changes := map[string]bool{}
	body, err := json.Marshal(n.value("", fields, changes))
	if err != nil {
		return nil, nil, err
	}
	out := object.KindOf(obj).New()
	if err := json.Unmarshal(body, out); err != nil {
		return nil, nil, err
	}
	if secret, ok := out.(*corev1.Secret); ok {
		for key, value := range secret.Data {
			if utf8.Valid(value) {
				secret.Data[key] = []byte(n.hosts(string(value), changes))
			}
		}
	}
	if out.GetNamespace() == "" {
		out.SetName(n.into)
	} else {
		out.SetNamespace(n.into)
	}
	delete(out.GetAnnotations(), corev1.LastAppliedConfigAnnotation)
	return out, slices.Sorted(maps.Keys(changes)), nil
}

// value renames the references in the JSON value of a field.
func (n *renamer) value(field string, v any, changes map[string]bool) any {
	switch v := v.(type) {
	case []any:
		for i := range v {
			v[i] = n.value(field, v[i], changes)
		}
	case map[string]any:
		for key := range v {
			switch {
			case field == "labels" && strings.HasPrefix(key, labelSharedNetwork) && key != labelNamedNetworks:
				delete(v, key)
			case field == "data": // the keys are the user's
				v[key] = n.value(field, v[key], changes)
			default:
				v[key] = n.value(key, v[key], changes)
			}
		}
	case string:
		return n.text(field, v, changes)
	}
	return v
}

func (n *renamer) text(field, text string, changes map[string]bool) string {
	switch field {
	case "value", "command", "args", "data", "externalName", podspec.AnnotationLinks:
		return n.hosts(text, changes)
	case corev1.LabelMetadataName, annotationHelmRelease, "namespaces", labelPartOf:
		if text == n.from && (n.project || field != labelPartOf) {
			return n.into
		}
	case podspec.AnnotationNetworks, networking.AnnotationNetworkNames, networking.AnnotationNetworkAddresses:
		return n.networks(text, changes)
	case backup.AnnotationSchedule, backup.AnnotationVerify:
		const never = "never"
		if text != never {
			changes["set "+field+" to "+never] = true
		}
		return never
	}
	return text
}

var hostPattern = regexp.MustCompile(`[\w.-]+`)

// hosts renames the DNS names of the namespace's Services in text: SERVICE.NAMESPACE, and any name
// that continues with NAMESPACE.svc.
func (n *renamer) hosts(text string, changes map[string]bool) string {
	if !strings.Contains(text, "."+n.from) {
		return text
	}
	return hostPattern.ReplaceAllStringFunc(text, func(host string) string {
		labels := strings.Split(host, ".")
		for i := 1; i < len(labels); i++ {
			rest := strings.Join(labels[i+1:], ".")
			if labels[i] == n.from && (rest == "svc" || strings.HasPrefix(rest, "svc.") || rest == "" && n.services[labels[i-1]]) {
				labels[i] = n.into
				changes["host names in namespace "+n.from+" now refer to "+n.into] = true
			}
		}
		return strings.Join(labels, ".")
	})
}

// networks renames the Compose networks in a list of NETWORK or NETWORK/VALUE. Projects that use the
// same network resolve each other's services, so the copy gets its own networks.
func (n *renamer) networks(list string, changes map[string]bool) string {
	entries := podspec.SplitList(list)
	for i, entry := range entries {
		name, own := strings.CutPrefix(entry, n.from+"_")
		entries[i] = n.into + "_" + name
		if !own {
			network, _, _ := strings.Cut(entry, "/")
			changes["detached from the shared network "+network] = true
		}
	}
	return strings.Join(entries, ",")
}
