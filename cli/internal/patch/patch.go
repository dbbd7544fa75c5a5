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

// Affected prints the Deployments that a patch rolls out, and returns all objects to wait for.
func Affected(s *cmdutil.Session, c *cli.Context, response *skeinv1.PatchResponse) []*skeinv1.Applied {
	for _, follower := range response.GetFollowers() {
		if c.String("output") == "" {
			s.PrintResult(c, follower.GetObject(), textutil.Sanitize(follower.GetAction()))
		}
	}
	return append([]*skeinv1.Applied{response.GetApplied()}, response.GetFollowers()...)
}

// All applies the same patch to every object selected by args or flags, and then waits.
func All(s *cmdutil.Session, c *cli.Context, args []string, request *skeinv1.PatchRequest, action string) error {
	targets, err := target.Resolve(s, c, args)
	if err != nil {
		return err
	}
	return Targets(s, c, targets, request, action)
}

func Targets(s *cmdutil.Session, c *cli.Context, targets *target.Set, request *skeinv1.PatchRequest, action string) error {
	var changed []*skeinv1.Applied
	var failures []error
	for _, ref := range targets.Refs {
		request.Object = ref
		response, err := listing.SendPatch(s, c, targets.Cluster, request)
		if err != nil {
			failures = append(failures, clierr.ForObject(err, len(targets.Refs) > 1))
			if client.IsTransient(err) || c.Context.Err() != nil {
				break
			}
			continue // try the remaining objects
		}
		result := action
		if response.GetApplied().GetAction() == "unchanged" && c.Command.Name == "patch" {
			result = "patched (no change)"
		}
		s.PrintResult(c, response.GetApplied().GetObject(), result+cmdutil.DryRunNote(c))
		s.Warn(response.GetWarnings())
		changed = append(changed, Affected(s, c, response)...)
	}
	failures = append(failures, listing.PrintChanged(s, c, targets.Cluster))
	return clierr.Join(append(failures, targets.Wait.All(c.Context, changed, false)))
}

// Each applies the same merge patch to every object in args, and then waits.
func Each(s *cmdutil.Session, c *cli.Context, args []string, patch map[string]any, action string) error {
	merge, err := json.Marshal(patch)
	if err != nil {
		return fmt.Errorf("encode patch: %w", err)
	}
	return All(s, c, args, &skeinv1.PatchRequest{MergePatch: merge}, action)
}

// Edit reads an object, calls change to build a merge patch, and sends the patch. The patch applies
// only if the object is still at the version that was read. Edit retries on a conflict.
func Edit(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef, change func(object map[string]any) (map[string]any, error)) (*skeinv1.Applied, error) {
	const maxAttempts = 5
	for attempt := 1; ; attempt++ {
		object, version, err := resource.Read(c.Context, cluster, ref)
		if err != nil {
			return nil, err
		}
		patch, err := change(object)
		if err != nil {
			return nil, err
		}
		merge, err := json.Marshal(patch)
		if err != nil {
			return nil, fmt.Errorf("encode patch: %w", err)
		}
		response, err := listing.SendPatch(s, c, cluster, &skeinv1.PatchRequest{Object: ref, MergePatch: merge, ExpectVersion: version})
		if err == nil {
			s.Warn(response.GetWarnings())
			return response.GetApplied(), nil
		}
		var conflict *connect.Error
		if attempt == maxAttempts || !errors.As(err, &conflict) || conflict.Code() != connect.CodeAborted {
			return nil, err
		}
	}
}

// PodSpec returns an empty merge patch for object. It also returns podPatch, the map within that
// patch that corresponds to the Pod spec, and the object's current Pod spec.
func PodSpec(object map[string]any) (patch, podPatch map[string]any, spec any) {
	var path []string
	for _, path = range [][]string{{"spec", "template", "spec"}, {"spec", "jobTemplate", "spec", "template", "spec"}, {"spec"}} { // a Pod has no template
		spec = output.Field(object, path...)
		if spec != nil {
			break
		}
	}
	patch = map[string]any{}
	podPatch = patch
	for _, name := range path {
		child := map[string]any{}
		podPatch[name] = child
		podPatch = child
	}
	return patch, podPatch, spec
}
