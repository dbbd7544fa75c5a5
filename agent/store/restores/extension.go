package restores

import (
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// restoreVersions checks that the cluster can read the custom objects that a restore writes without
// their definitions. The objects are not converted, so it returns the operations that add their
// versions to status.storedVersions.
func (rs *Restorer) restoreVersions(saved []*manifest.Saved, results []request.Result, prerequisites []manifest.Manifest) ([]*logv1.Op, error) {
	added := map[string][]string{} // by definition
	for i, item := range saved {
		name := item.Kind.Name
		if !object.IsCustom(name) || results[i].Action == manifest.Unchanged || slices.ContainsFunc(prerequisites, func(m manifest.Manifest) bool {
			return m.Kind.Name == object.KindCustomResourceDefinition && m.Object.GetName() == name
		}) {
			continue
		}
		def := rs.cfg.Definitions.Current().Named(name)
		version := item.Object.GetObjectKind().GroupVersionKind().Version
		switch {
		case def == nil || def.Terminating || def.Version(version) == nil || def.Namespaced != item.Kind.Namespaced:
			return nil, reject.Errorf(reject.Refused, "install a CustomResourceDefinition with that version and scope, and restore again",
				"%s was saved in version %s, which this cluster does not define%s", describe.Key(item.Key()), version, reject.NothingChanged)
		case def.RowVersion != 0 && def.Storage().Name != version && !slices.Contains(added[name], version):
			added[name] = append(added[name], version)
		}
	}
	var ops []*logv1.Op
	for name, versions := range added {
		row, ok := rs.cfg.Rows().Get(state.Key{Kind: object.KindCustomResourceDefinition, Name: name})
		if !ok {
			continue // the commit rejects the objects
		}
		d, err := object.Decode[apiextensionsv1.CustomResourceDefinition](row)
		if err != nil {
			return nil, err
		}
		versions = slices.DeleteFunc(versions, func(v string) bool { return slices.Contains(d.Status.StoredVersions, v) })
		if len(versions) == 0 {
			continue
		}
		d.Status.StoredVersions = append(d.Status.StoredVersions, versions...)
		op, err := object.Put(d, row.Version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}

// mutatesPods reports whether obj configures a webhook that may change new Pods.
func mutatesPods(obj object.Object) bool {
	config, ok := obj.(*admissionv1.MutatingWebhookConfiguration)
	if !ok {
		return false
	}
	for i := range config.Webhooks {
		for _, rule := range config.Webhooks[i].Rules {
			if (slices.Contains(rule.APIGroups, "") || slices.Contains(rule.APIGroups, "*")) &&
				slices.ContainsFunc(rule.Resources, func(r string) bool { return r == "pods" || r == "*" || r == "*/*" }) {
				return true
			}
		}
	}
	return false
}
