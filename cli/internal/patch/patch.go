// Package patch sends patches to objects and waits for the resulting rollouts.
package patch

import (
	"encoding/json"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Affected tells which Deployments follow a patch, and returns all that there is to wait for.
func Affected(s *cmdutil.Session, c *cli.Context, response *skeinv1.PatchResponse) []*skeinv1.Applied {
	for _, follower := range response.GetFollowers() {
		if c.String("output") == "" {
			s.PrintResult(c, follower.GetObject(), textutil.Sanitize(follower.GetAction()))
		}
	}
	return append([]*skeinv1.Applied{response.GetApplied()}, response.GetFollowers()...)
}

// All makes the same change to every object that args or flags name, then waits.
func All(s *cmdutil.Session, c *cli.Context, args []string, request *skeinv1.PatchRequest, did string) error {
	to, err := target.Resolve(s, c, args)
	if err != nil {
		return err
	}
	return Targets(s, c, to, request, did)
}

func Targets(s *cmdutil.Session, c *cli.Context, to *target.Set, request *skeinv1.PatchRequest, did string) error {
	var changed []*skeinv1.Applied
	var failures []error
	for _, ref := range to.Refs {
		request.Object = ref
		response, err := listing.SendPatch(s, c, to.Cluster, request)
		if err != nil {
			if failures = append(failures, clierr.ForObject(err, len(to.Refs) > 1)); client.IsTransient(err) || c.Context.Err() != nil {
				break
			}
			continue // the others may be there
		}
		said := did
		if response.GetApplied().GetAction() == "unchanged" && c.Command.Name == "patch" {
			said = "patched (no change)"
		}
		s.PrintResult(c, response.GetApplied().GetObject(), said+cmdutil.DryRunNote(c))
		s.Warn(response.GetWarnings())
		changed = append(changed, Affected(s, c, response)...)
	}
	failures = append(failures, listing.PrintChanged(s, c, to.Cluster))
	return clierr.Join(append(failures, to.Wait.All(c.Context, changed, false)))
}

// Each merges the same into every object that args name, then waits.
func Each(s *cmdutil.Session, c *cli.Context, args []string, patch map[string]any, did string) error {
	merge, err := json.Marshal(patch)
	if err != nil {
		return fmt.Errorf("encode the change: %w", err)
	}
	return All(s, c, args, &skeinv1.PatchRequest{MergePatch: merge}, did)
}

// Edit reads an object, lets change say what to merge into it, and sends that,
// based on what was read. When somebody was faster it begins again.
func Edit(s *cmdutil.Session, c *cli.Context, t *client.Cluster, ref *skeinv1.ObjectRef, change func(object map[string]any) (map[string]any, error)) (*skeinv1.Applied, error) {
	const tries = 5
	for try := 1; ; try++ {
		object, version, err := resource.Read(c.Context, t, ref)
		if err != nil {
			return nil, err
		}
		patch, err := change(object)
		if err != nil {
			return nil, err
		}
		merge, err := json.Marshal(patch)
		if err != nil {
			return nil, fmt.Errorf("encode the change: %w", err)
		}
		response, err := listing.SendPatch(s, c, t, &skeinv1.PatchRequest{Object: ref, MergePatch: merge, ExpectVersion: version})
		if err == nil {
			return response.GetApplied(), nil
		}
		var conflict *connect.Error
		if try == tries || !errors.As(err, &conflict) || conflict.Code() != connect.CodeAborted {
			return nil, err
		}
	}
}

// PodSpec returns the spec of an object's Pods, and a merge patch with the place where changes of
// that belong.
func PodSpec(object map[string]any) (patch, place map[string]any, spec any) {
	var path []string
	for _, path = range [][]string{{"spec", "template", "spec"}, {"spec", "jobTemplate", "spec", "template", "spec"}, {"spec"}} { // a Pod has none
		if spec = output.Field(object, path...); spec != nil {
			break
		}
	}
	patch = map[string]any{}
	place = patch
	for _, name := range path {
		below := map[string]any{}
		place[name] = below
		place = below
	}
	return patch, place, spec
}
