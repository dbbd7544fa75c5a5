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

// deletedVolume holds the PersistentVolume fields that undelete reads.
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

// keptUntil returns when the data of a deleted claim expires, or the zero time if the claim exists.
func (v *deletedVolume) keptUntil() time.Time {
	until, err := time.Parse(time.RFC3339, v.Metadata.Annotations["skein.dev/kept-until"])
	if err != nil {
		return time.Time{}
	}
	return until
}

// claim returns the manifest of the volume's former claim.
func (v *deletedVolume) claim() map[string]any {
	spec := map[string]any{
		"accessModes": v.Spec.AccessModes, "volumeName": v.Metadata.Name, "resources": map[string]any{"requests": v.Spec.Capacity},
	}
	if v.Spec.StorageClassName != "" {
		spec["storageClassName"] = v.Spec.StorageClassName
	}
	meta := map[string]any{}
	_ = json.Unmarshal([]byte(v.Metadata.Annotations["skein.dev/claim"]), &meta) // absent if the claim had no labels or annotations
	meta["name"] = v.Spec.ClaimRef.Name
	meta["namespace"] = v.Spec.ClaimRef.Namespace
	return map[string]any{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec}
}

// existingClaim holds the PersistentVolumeClaim fields that undelete reads. The claim may be
// terminating, waiting until no Pod uses it.
type existingClaim struct {
	Metadata struct {
		Name        string            `json:"name"`
		Namespace   string            `json:"namespace"`
		Labels      map[string]string `json:"labels"`
		Annotations map[string]string `json:"annotations"`
		Deletion    string            `json:"deletionTimestamp"`
	} `json:"metadata"`
	Spec map[string]any `json:"spec"`
}

// terminating reports whether the claim is being deleted. If volume is not empty, the claim must
// also be bound to that volume.
func (e *existingClaim) terminating(volume string) bool {
	return e.Metadata.Deletion != "" && (volume == "" || e.Spec["volumeName"] == volume)
}

// manifest returns a manifest for the claim that has only the labels and annotations of the last
// applied manifest. Applying it thus does not change which keys the user's next apply removes.
func (e *existingClaim) manifest() map[string]any {
	var applied struct{ Labels, Annotations []string }
	_ = json.Unmarshal([]byte(e.Metadata.Annotations["skein.dev/applied"]), &applied) // absent if no keys were applied
	pick := func(values map[string]string, keys []string) map[string]string {
		out := map[string]string{}
		for _, key := range keys {
			if value, ok := values[key]; ok {
				out[key] = value
			}
		}
		return out
	}
	return map[string]any{
		"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": e.Spec,
		"metadata": map[string]any{
			"name": e.Metadata.Name, "namespace": e.Metadata.Namespace,
			"labels": pick(e.Metadata.Labels, applied.Labels), "annotations": pick(e.Metadata.Annotations, applied.Annotations),
		},
	}
}

// keepClaim cancels the deletion of a claim by applying it again.
func keepClaim(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, claim *existingClaim) error {
	document, err := json.Marshal(claim.manifest())
	if err != nil {
		return err
	}
	resp, err := cluster.Apply(ctx, &skeinv1.ApplyRequest{Manifest: document, Filename: "undelete " + claim.Metadata.Name, Namespace: cluster.Namespace})
	if err != nil {
		return err
	}
	s.Warn(resp.GetWarnings())
	fmt.Fprintf(s.Text(), "the deletion of persistentvolumeclaim/%s was canceled; its data is intact\n", textutil.Sanitize(claim.Metadata.Name))
	return nil
}

// listItems returns the objects of a kind, limited to the current namespace if the kind is
// namespaced.
func listItems[T any](ctx context.Context, cluster *client.Cluster, kind string) ([]T, error) {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []T `json:"items"`
	}
	if err := json.Unmarshal(resp.GetDocument(), &list); err != nil {
		return nil, fmt.Errorf("decode %s: %w", kind, err)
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
	claims, err := listItems[existingClaim](c.Context, cluster, "persistentvolumeclaims")
	if err != nil {
		return err
	}
	index := slices.IndexFunc(claims, func(e existingClaim) bool { return e.Metadata.Name == name })
	if index >= 0 && claims[index].terminating(c.String("volume")) {
		return keepClaim(c.Context, s, cluster, &claims[index])
	}
	volumes, err := listItems[deletedVolume](c.Context, cluster, "persistentvolumes")
	if err != nil {
		return err
	}
	kept := keptVolumes(volumes, cluster.Namespace, name)
	request := undeletion{namespace: cluster.Namespace, claim: name, volume: c.String("volume")}
	if handled, err := adoptUnknown(c.Context, s, cluster, request, kept); handled {
		return err
	}

	last := lastDeleted(volumes, cluster.Namespace, name, fullID(kept, c.String("volume")))
	switch {
	case last == nil && len(kept) > 0 && c.String("volume") != "":
		listKept(c.Context, s, cluster, name, kept)
		return clierr.Failed("choose one of the volumes above", "volume %q does not belong to a deleted persistentvolumeclaim %q in namespace %q", c.String("volume"), name, cluster.Namespace)
	case last == nil && index >= 0:
		return clierr.Failed("", "persistentvolumeclaim %q exists in namespace %q, and there is no deleted data to recover", name, cluster.Namespace)
	case last == nil:
		hint := cmp.Or(unknownHint(c.Context, cluster, name), `run "skein volume ls -A" to list the deleted claims that can be recovered`)
		for i := range volumes {
			if other := volumes[i].Spec.ClaimRef; other.Name == name && lastDeleted(volumes, other.Namespace, name, "") != nil {
				hint = fmt.Sprintf("to recover the claim in namespace %s: skein volume undelete %s -n %s", other.Namespace, textutil.ShellQuote(name), textutil.ShellQuote(other.Namespace))
			}
		}
		return clierr.Failed(hint, "no data is kept for a deleted persistentvolumeclaim %q in namespace %q", name, cluster.Namespace)
	case index >= 0:
		listKept(c.Context, s, cluster, name, kept)
		return clierr.Failed("to switch to the older data and keep the current data for up to seven days, stop the Pods that "+
			"use the claim and run: "+switchCommand(last),
			"persistentvolumeclaim %q already exists in namespace %q; nothing was changed", name, cluster.Namespace)
	case len(kept) > 1 && c.String("volume") == "":
		listKept(c.Context, s, cluster, name, kept)
		fmt.Fprintf(s.Stderr, "note: using %s, the most recently deleted volume; to use the previous volume instead: %s\n", textutil.Sanitize(last.Metadata.Name), s.QualifyHint(switchCommand(&kept[1])))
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

// lastDeleted returns the most recently deleted volume of a claim. If volume is not empty, it
// returns the deleted volume with that name instead.
func lastDeleted(volumes []deletedVolume, namespace, claim, volume string) *deletedVolume {
	kept := keptVolumes(volumes, namespace, claim)
	for i := range kept {
		if volume == "" || kept[i].Metadata.Name == volume {
			return &kept[i]
		}
	}
	return nil
}

// keptVolumes returns the volumes of deleted claims with the given name, most recently deleted
// first.
func keptVolumes(volumes []deletedVolume, namespace, claim string) []deletedVolume {
	kept := slices.DeleteFunc(slices.Clone(volumes), func(v deletedVolume) bool {
		return v.keptUntil().IsZero() || v.Metadata.Deletion != "" || v.Spec.ClaimRef.Namespace != namespace || v.Spec.ClaimRef.Name != claim
	})
	slices.SortStableFunc(kept, func(a, b deletedVolume) int {
		return cmp.Or(b.keptUntil().Compare(a.keptUntil()), strings.Compare(b.Metadata.Created, a.Metadata.Created))
	})
	return kept
}

// switchCommand returns the command that replaces a claim's data with the earlier volume v.
func switchCommand(v *deletedVolume) string {
	claim := textutil.ShellQuote(textutil.Sanitize(v.Spec.ClaimRef.Name)) + " -n " + textutil.ShellQuote(textutil.Sanitize(v.Spec.ClaimRef.Namespace))
	return "skein volume rm " + claim + " && skein volume undelete " + claim + " --volume " + textutil.ShellQuote(textutil.Sanitize(v.Metadata.Name))
}
