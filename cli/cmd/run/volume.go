package run

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func volumeFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "volume", Aliases: []string{"v"}, Usage: "`NAME:PATH[:ro][,size=10Gi][,shared]` mounts the PersistentVolumeClaim NAME, which is made if it is missing; may be repeated"}
}

func parseVolumes(texts []string) ([]spec.MountedVolume, error) {
	var out []spec.MountedVolume
	at := map[string]bool{}
	for _, text := range texts {
		v, err := spec.ParseVolume(text)
		if err != nil {
			return nil, err
		}
		if at[v.Path] {
			return nil, clierr.Usage("", "--volume %q: another volume is mounted at %s already", text, v.Path)
		}
		at[v.Path] = true
		out = append(out, v)
	}
	return out, nil
}

// strategyFor replaces the Pods of a Deployment one after the other where two of them must not
// have the same data.
func strategyFor(volumes []spec.MountedVolume) *spec.Strategy {
	for _, v := range volumes {
		if !v.Shared && !v.ReadOnly {
			return &spec.Strategy{Type: "Recreate"}
		}
	}
	return nil
}

// claims makes the manifests of the claims that there are not.
func claims(volumes []spec.MountedVolume, namespace string, there map[string]bool) ([][]byte, error) {
	var out [][]byte
	sizes, shared := map[string]string{}, map[string]bool{}
	for _, v := range volumes {
		shared[v.Claim] = shared[v.Claim] || v.Shared
		if v.Size != "" {
			sizes[v.Claim] = v.Size
		}
	}
	made := map[string]bool{}
	for _, v := range volumes {
		if there[v.Claim] || made[v.Claim] {
			continue
		}
		made[v.Claim] = true
		claim := spec.VolumeClaim{APIVersion: "v1", Kind: "PersistentVolumeClaim", Metadata: spec.Meta{Name: v.Claim, Namespace: namespace}}
		claim.Spec.AccessModes = []string{"ReadWriteOncePod"}
		if shared[v.Claim] {
			claim.Spec.AccessModes = []string{"ReadWriteOnce"}
		}
		size := sizes[v.Claim]
		if size == "" {
			size = spec.DefaultClaimSize
		}
		claim.Spec.Resources.Requests = map[string]string{"storage": size}
		document, err := json.Marshal(claim)
		if err != nil {
			return nil, fmt.Errorf("encode the claim: %w", err)
		}
		out = append(out, document)
	}
	return out, nil
}

// volumesOfRun reads the --volume flags, and refuses what would have several Pods write the same
// files.
func volumesOfRun(c *cli.Context) ([]spec.MountedVolume, error) {
	volumes, err := parseVolumes(c.StringSlice("volume"))
	if err != nil {
		return nil, err
	}
	if c.Int("replicas") > 1 && strategyFor(volumes) != nil {
		return nil, clierr.Usage("data of its own for each Pod: a manifest of kind StatefulSet with volumeClaimTemplates; the same files for all, on one node: add ,shared to --volume",
			"--replicas %d: the Pods would write the same files", c.Int("replicas"))
	}
	return volumes, nil
}

// claimsThere tells which claims of the volumes exist: they are taken as they are.
func claimsThere(t *client.Cluster, c *cli.Context, volumes []spec.MountedVolume) (map[string]bool, error) {
	there := map[string]bool{}
	for _, v := range volumes {
		_, err := t.Get(c.Context, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: t.Namespace, Name: v.Claim})
		var answer *connect.Error
		switch {
		case err == nil:
			there[v.Claim] = true
		case !errors.As(err, &answer) || answer.Code() != connect.CodeNotFound:
			return nil, err
		}
	}
	return there, nil
}

// withClaims puts the claims that are missing before what uses them, and shares those that are there
// where that is asked for.
func withClaims(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, volumes []spec.MountedVolume, user []byte) ([]byte, error) {
	there, err := claimsThere(cluster, c, volumes)
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		if v.Shared && there[v.Claim] {
			if err := shareClaim(s, c, cluster, v.Claim); err != nil {
				return nil, err
			}
		}
	}
	documents, err := claims(volumes, c.String("namespace"), there)
	return bytes.Join(append(documents, user), []byte("\n---\n")), err
}

// shareClaim lets several Pods have a claim that was made for one at a time.
func shareClaim(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, name string) error {
	ref := &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Name: name}
	claim, _, err := resource.Read(c.Context, cluster, ref)
	if modes, _ := output.Field(claim, "spec", "accessModes").([]any); err != nil || !slices.Equal(modes, []any{"ReadWriteOncePod"}) {
		return err
	}
	request := &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(`{"spec":{"accessModes":["ReadWriteOnce"]}}`)}
	if c.Bool("dry-run") {
		request = &skeinv1.PatchRequest{Object: ref, DryRun: request}
	}
	if _, err := cluster.Patch(c.Context, request); err != nil {
		return err
	}
	fmt.Fprintf(s.Stderr, "%s was for one Pod at a time, and is shared now%s\n", textutil.Sanitize(resource.FormatRef(ref)), cmdutil.DryRunNote(c))
	return nil
}

// printWithClaims prints what run would send to a cluster that has none of the claims.
func printWithClaims(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume, user []byte, format string) error {
	documents, err := claims(volumes, c.String("namespace"), nil)
	if err != nil {
		return err
	}
	if documents = append(documents, user); format == "json" && len(documents) > 1 {
		list := []byte(`{"apiVersion":"v1","kind":"List","items":[`)
		return manifest.Print(s, c, append(append(list, bytes.Join(documents, []byte(","))...), "]}"...), format)
	}
	for i, document := range documents {
		if i > 0 {
			fmt.Fprintln(s.Stdout, "---")
		}
		if err := manifest.Print(s, c, document, format); err != nil {
			return err
		}
	}
	return nil
}
