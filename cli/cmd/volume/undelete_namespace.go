package volume

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// namespaceSettings holds the settings that a volume records when its namespace is deleted.
type namespaceSettings struct {
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	Policies    map[string]string `json:"policies"` // annotations that only an administrator may set
	Enforced    bool              `json:"enforced"` // labelEnforce was active
}

const labelEnforce = "pod-security.kubernetes.io/enforce"

func (v *deletedVolume) namespaceSettings() (out namespaceSettings) {
	_ = json.Unmarshal([]byte(v.Metadata.Annotations["volume.skein.dev/namespace"]), &out) // absent if there were none
	return out
}

// undeleteNamespace recreates the namespace of a deleted claim, with its former settings, if the
// namespace does not exist.
func undeleteNamespace(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, v *deletedVolume) error {
	ref := &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace}
	settings := v.namespaceSettings()
	if !resource.IsMissing(ctx, cluster, ref) {
		if len(settings.Annotations) == 0 {
			return nil
		}
		// The namespace was recreated by other means. Do not override its settings.
		current := readAnnotations(ctx, cluster, ref)
		maps.DeleteFunc(settings.Annotations, func(key, _ string) bool { return current[key] != "" })
		if len(settings.Annotations) > 0 {
			s.Warn([]string{fmt.Sprintf(`namespace %s is missing settings that it had before it was deleted; run "%s" to restore them`, ref.GetName(), annotateNamespace(ref, settings.Annotations))})
		}
		return nil
	}
	document := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, ref.GetName())
	if _, err := cluster.Apply(ctx, &skeinv1.ApplyRequest{Manifest: document, Filename: "undelete " + v.Spec.ClaimRef.Name, Namespace: cluster.Namespace, CreateOnly: true}); err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "%s created\n", textutil.Sanitize(resource.FormatRef(ref)))

	if level := settings.Labels[labelEnforce]; level != "" && !settings.Enforced { // setting the label would activate it
		delete(settings.Labels, labelEnforce)
		s.Warn([]string{fmt.Sprintf(`the inactive label %s was not restored; to enforce it, run "skein label namespace %s %s"`,
			labelEnforce, textutil.ShellQuote(ref.GetName()), textutil.ShellQuote(labelEnforce+"="+level))})
	}

	// Restore the settings with a patch. If they were part of the applied manifest, the user's next
	// apply would remove them.
	var restored []string
	for _, part := range []struct{ labels, annotations map[string]string }{{settings.Labels, settings.Annotations}, {nil, settings.Policies}} {
		if len(part.labels)+len(part.annotations) == 0 {
			continue
		}
		var patch struct {
			Metadata struct {
				Labels      map[string]string `json:"labels,omitempty"`
				Annotations map[string]string `json:"annotations,omitempty"`
			} `json:"metadata"`
		}
		patch.Metadata.Labels = part.labels
		patch.Metadata.Annotations = part.annotations
		body, err := json.Marshal(patch)
		if err != nil {
			return err
		}
		if _, err := cluster.Patch(ctx, &skeinv1.PatchRequest{Object: ref, MergePatch: body}); err != nil {
			s.Warn([]string{fmt.Sprintf("settings of namespace %s were not restored (%s); to restore them, run \"%s\"", ref.GetName(), clierr.From(err).Message, annotateNamespace(ref, part.annotations))})
			continue
		}
		restored = append(restored, slices.Sorted(maps.Keys(part.annotations))...)
	}
	if len(restored) > 0 {
		fmt.Fprintf(s.Stderr, "note: restored the settings of namespace %s: %s\n", textutil.Sanitize(ref.GetName()), textutil.Sanitize(strings.Join(restored, ", ")))
	}
	return nil
}

func annotateNamespace(ref *skeinv1.ObjectRef, annotations map[string]string) string {
	command := "skein annotate namespace " + textutil.ShellQuote(ref.GetName())
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		command += " " + textutil.ShellQuote(key+"="+annotations[key])
	}
	return command
}

// readAnnotations returns the annotations of an object, or nil if it cannot be read.
func readAnnotations(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) map[string]string {
	var object struct {
		Metadata struct {
			Annotations map[string]string `json:"annotations"`
		} `json:"metadata"`
	}
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON})
	if err != nil || json.Unmarshal(resp.GetDocument(), &object) != nil {
		return nil
	}
	return object.Metadata.Annotations
}

// warnMissingBackupSecret warns if a claim is backed up to a bucket and the Secret with the
// bucket's credentials does not exist. Secrets are deleted with their namespace and cannot be
// undeleted.
func warnMissingBackupSecret(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, claim string) {
	own := readAnnotations(ctx, cluster, &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Name: claim})
	inherited := readAnnotations(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace})
	setting := func(key string) string { return cmp.Or(own[key], inherited[key]) }
	secret := cmp.Or(setting("skein.dev/backup-secret"), "volume-backup")
	if setting("skein.dev/backup-to") == "" || !resource.IsMissing(ctx, cluster, &skeinv1.ObjectRef{Kind: "secret", Namespace: cluster.Namespace, Name: secret}) {
		return
	}
	s.Warn([]string{fmt.Sprintf("backups of %s will fail because Secret %s with the bucket credentials is missing; create "+
		"it with \"skein create secret generic %s -n %s --from-literal=AWS_ACCESS_KEY_ID=… "+
		"--from-literal=AWS_SECRET_ACCESS_KEY=…\", and add any endpoint and encryption keys that "+
		"the original Secret had",
		claim, secret, textutil.ShellQuote(secret), textutil.ShellQuote(cluster.Namespace))})
}
