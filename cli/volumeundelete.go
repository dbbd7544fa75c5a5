package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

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
func (s *session) keepClaim(ctx context.Context, cluster *cluster, claim *endingClaim) error {
	document, err := json.Marshal(claim.manifest())
	if err != nil {
		return err
	}
	answer, err := cluster.Apply(ctx, &skeinv1.ApplyRequest{Manifest: document, Filename: "undelete " + claim.Metadata.Name, Namespace: cluster.namespace})
	if err != nil {
		return err
	}
	s.warn(answer.GetWarnings())
	fmt.Fprintf(s.stdout, "persistentvolumeclaim/%s stays, with its data: its deletion is cancelled\n", clean(claim.Metadata.Name))
	return nil
}

// itemsOf reads the objects of a kind, those of the namespace if it has one.
func itemsOf[T any](ctx context.Context, cluster *cluster, kind string) ([]T, error) {
	answer, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.namespace, Format: skeinv1.Format_FORMAT_JSON})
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

func (s *session) undelete(c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return missing(c, "a claim")
	case c.NArg() > 1:
		return tooMany(c, c.Args().Get(1))
	}
	cluster, err := s.connectForClaims(c, c.Args().First())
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
		return s.keepClaim(c.Context, cluster, &claims[at])
	}
	volumes, err := itemsOf[deletedVolume](c.Context, cluster, "persistentvolumes")
	if err != nil {
		return err
	}
	kept := keptOf(volumes, cluster.namespace, name)
	last := lastDeleted(volumes, cluster.namespace, name, fullID(kept, c.String("volume")))
	switch {
	case last == nil && len(kept) > 0 && c.String("volume") != "":
		s.listKept(c.Context, cluster, name, kept)
		return failed("give one of these", "volume %q has no data of a deleted persistentvolumeclaim %q of namespace %q", c.String("volume"), name, cluster.namespace)
	case last == nil && at >= 0:
		return failed("", "persistentvolumeclaim %q exists in namespace %q, and no data of an earlier one is kept", name, cluster.namespace)
	case last == nil:
		hint := "\"skein volume ls -A\" lists what is kept, as deleted"
		for i := range volumes {
			if other := volumes[i].Spec.ClaimRef; other.Name == name && lastDeleted(volumes, other.Namespace, name, "") != nil {
				hint = fmt.Sprintf("for that of namespace %s: skein volume undelete %s -n %s", other.Namespace, quoted(name), quoted(other.Namespace))
			}
		}
		return failed(hint, "no data of a deleted persistentvolumeclaim %q is kept in namespace %q", name, cluster.namespace)
	case at >= 0:
		s.listKept(c.Context, cluster, name, kept)
		return failed("once no Pod uses it, this keeps its data for seven days and brings the older data back: "+insteadOf(last),
			"persistentvolumeclaim %q exists already in namespace %q; nothing was changed", name, cluster.namespace)
	case len(kept) > 1 && c.String("volume") == "":
		s.listKept(c.Context, cluster, name, kept)
		fmt.Fprintf(s.stderr, "note: takes %s, which was deleted last; for the next one: %s\n", clean(last.Metadata.Name), s.hint(insteadOf(&kept[1])))
	}
	document, err := json.Marshal(last.claim())
	if err != nil {
		return err
	}
	if err := s.undeleteNamespace(c.Context, cluster, last); err != nil {
		return err
	}
	err = s.applyManifest(c, cluster, &manifest{data: document}, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "undelete " + name, Namespace: cluster.namespace, CreateOnly: true,
	})
	if err == nil {
		s.warnMissingBackupSecret(c.Context, cluster, name)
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
	claim := quoted(clean(v.Spec.ClaimRef.Name)) + " -n " + quoted(clean(v.Spec.ClaimRef.Namespace))
	return "skein volume rm " + claim + " && skein volume undelete " + claim + " --volume " + quoted(clean(v.Metadata.Name))
}
