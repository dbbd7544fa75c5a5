package volume

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A deletedVolume is what undelete reads of a PersistentVolume.
type deletedVolume struct {
	Metadata struct {
		Name        string            `json:"name"`
		Annotations map[string]string `json:"annotations"`
		Deletion    string            `json:"deletionTimestamp"`
		Created     string            `json:"creationTimestamp"`
	} `json:"metadata"`
	Spec struct {
		Capacity         map[string]string `json:"capacity"`
		AccessModes      []string          `json:"accessModes"`
		StorageClassName string            `json:"storageClassName"`
		ClaimRef         struct {
			Namespace string `json:"namespace"`
			Name      string `json:"name"`
		} `json:"claimRef"`
	} `json:"spec"`
}

// keptUntil is when the data of a deleted claim may go; the zero time of one that is there.
func (v *deletedVolume) keptUntil() time.Time {
	until, err := time.Parse(time.RFC3339, v.Metadata.Annotations["skein.dev/kept-until"])
	if err != nil {
		return time.Time{}
	}
	return until
}

// claim is the manifest of the claim that a volume had.
func (v *deletedVolume) claim() map[string]any {
	spec := map[string]any{
		"accessModes": v.Spec.AccessModes, "volumeName": v.Metadata.Name, "resources": map[string]any{"requests": v.Spec.Capacity},
	}
	if v.Spec.StorageClassName != "" {
		spec["storageClassName"] = v.Spec.StorageClassName
	}
	meta := map[string]any{}
	_ = json.Unmarshal([]byte(v.Metadata.Annotations["skein.dev/claim"]), &meta) // none: it had nothing beside its spec
	meta["name"], meta["namespace"] = v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace
	return map[string]any{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec}
}

// An endingClaim is what undelete reads of a PersistentVolumeClaim, which may be one that is deleted
// as soon as no Pod uses it.
type endingClaim struct {
	Metadata struct {
		Name        string            `json:"name"`
		Namespace   string            `json:"namespace"`
		Labels      map[string]string `json:"labels"`
		Annotations map[string]string `json:"annotations"`
		Deletion    string            `json:"deletionTimestamp"`
	} `json:"metadata"`
	Spec map[string]any `json:"spec"`
}

// ends tells whether the claim is being deleted, and has the volume that is asked for, if one is.
func (e *endingClaim) ends(volume string) bool {
	return e.Metadata.Deletion != "" && (volume == "" || e.Spec["volumeName"] == volume)
}

// manifest names what the last one of the claim has named, so that the next one takes back no more
// and no less than it would have.
func (e *endingClaim) manifest() map[string]any {
	var applied struct{ Labels, Annotations []string }
	_ = json.Unmarshal([]byte(e.Metadata.Annotations["skein.dev/applied"]), &applied) // none: it has named nothing
	named := func(have map[string]string, keys []string) map[string]string {
		out := map[string]string{}
		for _, key := range keys {
			if value, there := have[key]; there {
				out[key] = value
			}
		}
		return out
	}
	return map[string]any{
		"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": e.Spec,
		"metadata": map[string]any{
			"name": e.Metadata.Name, "namespace": e.Metadata.Namespace,
			"labels": named(e.Metadata.Labels, applied.Labels), "annotations": named(e.Metadata.Annotations, applied.Annotations),
		},
	}
}

// keepClaim cancels the deletion of a claim: applied again, it stays.
func keepClaim(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, claim *endingClaim) error {
	document, err := json.Marshal(claim.manifest())
	if err != nil {
		return err
	}
	answer, err := cluster.Apply(ctx, &skeinv1.ApplyRequest{Manifest: document, Filename: "undelete " + claim.Metadata.Name, Namespace: cluster.Namespace})
	if err != nil {
		return err
	}
	s.Warn(answer.GetWarnings())
	fmt.Fprintf(s.Stdout, "persistentvolumeclaim/%s stays, with its data: its deletion is cancelled\n", textutil.Sanitize(claim.Metadata.Name))
	return nil
}

// itemsOf reads the objects of a kind, those of the namespace if it has one.
func itemsOf[T any](ctx context.Context, cluster *client.Cluster, kind string) ([]T, error) {
	answer, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []T `json:"items"`
	}
	if err := json.Unmarshal(answer.GetDocument(), &list); err != nil {
		return nil, fmt.Errorf("read the %s: %w", kind, err)
	}
	return list.Items, nil
}

func runUndelete(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a claim")
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	cluster, err := target.ConnectForClaims(s, c, c.Args().First())
	if err != nil {
		return err
	}
	name := c.Args().First()
	claims, err := itemsOf[endingClaim](c.Context, cluster, "persistentvolumeclaims")
	if err != nil {
		return err
	}
	at := slices.IndexFunc(claims, func(e endingClaim) bool { return e.Metadata.Name == name })
	if at >= 0 && claims[at].ends(c.String("volume")) {
		return keepClaim(c.Context, s, cluster, &claims[at])
	}
	volumes, err := itemsOf[deletedVolume](c.Context, cluster, "persistentvolumes")
	if err != nil {
		return err
	}
	kept := keptOf(volumes, cluster.Namespace, name)
	last := lastDeleted(volumes, cluster.Namespace, name, fullID(kept, c.String("volume")))
	switch {
	case last == nil && len(kept) > 0 && c.String("volume") != "":
		listKept(c.Context, s, cluster, name, kept)
		return clierr.Failed("give one of these", "volume %q has no data of a deleted persistentvolumeclaim %q of namespace %q", c.String("volume"), name, cluster.Namespace)
	case last == nil && at >= 0:
		return clierr.Failed("", "persistentvolumeclaim %q exists in namespace %q, and no data of an earlier one is kept", name, cluster.Namespace)
	case last == nil:
		hint := "\"skein volume ls -A\" lists what is kept, as deleted"
		for i := range volumes {
			if other := volumes[i].Spec.ClaimRef; other.Name == name && lastDeleted(volumes, other.Namespace, name, "") != nil {
				hint = fmt.Sprintf("for that of namespace %s: skein volume undelete %s -n %s", other.Namespace, textutil.ShellQuote(name), textutil.ShellQuote(other.Namespace))
			}
		}
		return clierr.Failed(hint, "no data of a deleted persistentvolumeclaim %q is kept in namespace %q", name, cluster.Namespace)
	case at >= 0:
		listKept(c.Context, s, cluster, name, kept)
		return clierr.Failed("once no Pod uses it, this keeps its data for seven days and brings the older data back: "+insteadOf(last),
			"persistentvolumeclaim %q exists already in namespace %q; nothing was changed", name, cluster.Namespace)
	case len(kept) > 1 && c.String("volume") == "":
		listKept(c.Context, s, cluster, name, kept)
		fmt.Fprintf(s.Stderr, "note: takes %s, which was deleted last; for the next one: %s\n", textutil.Sanitize(last.Metadata.Name), s.QualifyHint(insteadOf(&kept[1])))
	}
	document, err := json.Marshal(last.claim())
	if err != nil {
		return err
	}
	if err := undeleteNamespace(c.Context, s, cluster, last); err != nil {
		return err
	}
	err = manifest.Apply(s, c, cluster, &manifest.Manifest{Data: document}, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "undelete " + name, Namespace: cluster.Namespace, CreateOnly: true,
	})
	if err == nil {
		warnMissingBackupSecret(c.Context, s, cluster, name)
	}
	return err
}

// lastDeleted finds the volume whose claim of this name was deleted last.
func lastDeleted(volumes []deletedVolume, namespace, claim, volume string) *deletedVolume {
	kept := keptOf(volumes, namespace, claim)
	for i := range kept {
		if volume == "" || kept[i].Metadata.Name == volume {
			return &kept[i]
		}
	}
	return nil
}

// keptOf returns the volumes that deleted claims of a name had, the last deleted first.
func keptOf(volumes []deletedVolume, namespace, claim string) []deletedVolume {
	kept := slices.DeleteFunc(slices.Clone(volumes), func(v deletedVolume) bool {
		return v.keptUntil().IsZero() || v.Metadata.Deletion != "" || v.Spec.ClaimRef.Namespace != namespace || v.Spec.ClaimRef.Name != claim
	})
	slices.SortStableFunc(kept, func(a, b deletedVolume) int {
		return cmp.Or(b.keptUntil().Compare(a.keptUntil()), strings.Compare(b.Metadata.Created, a.Metadata.Created))
	})
	return kept
}

// insteadOf is the command that gives a claim the data of an earlier one in place of its own.
func insteadOf(v *deletedVolume) string {
	claim := textutil.ShellQuote(textutil.Sanitize(v.Spec.ClaimRef.Name)) + " -n " + textutil.ShellQuote(textutil.Sanitize(v.Spec.ClaimRef.Namespace))
	return "skein volume rm " + claim + " && skein volume undelete " + claim + " --volume " + textutil.ShellQuote(textutil.Sanitize(v.Metadata.Name))
}
