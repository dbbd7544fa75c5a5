// Package mirrordefault manages the StorageClass that mirrors the claims that name no class.
package mirrordefault

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Class is the name of the StorageClass. It is not "mirrored", so that a user's own class of that name stays
// as it is.
const Class = "mirrored-default"

const (
	annotationDefault     = "storageclass.kubernetes.io/is-default-class"
	annotationBetaDefault = "storageclass.beta.kubernetes.io/is-default-class"
	annotationAutomatic   = "skein.dev/automatic"
)

// A State describes Class in a cluster.
type State int

// The states.
const (
	Absent    State = iota
	Off             // the class exists, but is not a default class
	Reserving       // it is a default class as release 0.4.0 created it
	On
)

// Manifest returns Class in the state On, as JSON. It is also a merge patch that leads to that state.
func Manifest() []byte { return manifest(On) }

func manifest(state State) []byte {
	annotations := map[string]string{annotationDefault: strconv.FormatBool(state != Off)}
	if state == On {
		annotations[annotationAutomatic] = "true"
	}

	document, _ := json.Marshal(map[string]any{ // strings cannot fail
		"apiVersion":  "storage.k8s.io/v1",
		"kind":        "StorageClass",
		"provisioner": "skein.dev/mirrored",
		"metadata":    map[string]any{"name": Class, "annotations": annotations},
	})
	return document
}

// Classes describes the default classes of a cluster.
type Classes struct {
	State  State
	Others []string // the default classes besides Class
}

// ParseClasses parses a JSON list of StorageClasses.
func ParseClasses(document []byte) (Classes, error) {
	var list struct {
		Items []struct {
			Metadata struct {
				Name        string
				Annotations map[string]string
			}
		}
	}
	if err := json.Unmarshal(document, &list); err != nil {
		return Classes{}, fmt.Errorf("decode StorageClasses: %w", err)
	}

	var classes Classes
	for _, item := range list.Items {
		annotations := item.Metadata.Annotations
		isDefault := annotations[annotationDefault] == "true" || annotations[annotationBetaDefault] == "true"

		switch {
		case item.Metadata.Name != Class:
			if isDefault {
				classes.Others = append(classes.Others, item.Metadata.Name)
			}
		case !isDefault:
			classes.State = Off
		case annotations[annotationAutomatic] == "true":
			classes.State = On
		default:
			classes.State = Reserving
		}
	}
	return classes, nil
}

// A Client is the part of the cluster's API that this package uses.
type Client interface {
	Get(context.Context, *skeinv1.GetRequest) (*skeinv1.GetResponse, error)
	Apply(context.Context, *skeinv1.ApplyRequest) (*skeinv1.ApplyResponse, error)
	Patch(context.Context, *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error)
}

// TurnOn makes Class a default class, and returns warnings for the user.
func TurnOn(ctx context.Context, c Client) (warnings []string, err error) {
	warnings, err = put(ctx, c, On)
	if err != nil {
		return nil, err
	}
	return append(warnings, otherDefaults(ctx, c)...), nil
}

// TurnOff unmarks Class as a default class, and returns warnings for the user. It does not delete the
// class, because claims that have no volume yet may name it.
func TurnOff(ctx context.Context, c Client) (warnings []string, err error) {
	warnings, err = patch(ctx, c, Off)
	if connect.CodeOf(err) == connect.CodeNotFound {
		return nil, nil
	}
	return warnings, err
}

func patch(ctx context.Context, c Client, state State) (warnings []string, err error) {
	ref := &skeinv1.ObjectRef{Kind: "storageclass", Name: Class}
	patched, err := c.Patch(ctx, &skeinv1.PatchRequest{Object: ref, MergePatch: manifest(state)})
	return patched.GetWarnings(), err
}

// put patches the class, or creates it.
func put(ctx context.Context, c Client, state State) (warnings []string, err error) {
	warnings, err = patch(ctx, c, state)
	if connect.CodeOf(err) != connect.CodeNotFound {
		return warnings, err
	}

	created, err := c.Apply(ctx, &skeinv1.ApplyRequest{Manifest: manifest(state), Filename: "volume mirror", CreateOnly: true})
	return created.GetWarnings(), err
}

// otherDefaults returns a warning for each default class besides Class.
func otherDefaults(ctx context.Context, c Client) (warnings []string) {
	var classes Classes
	list, err := c.Get(ctx, &skeinv1.GetRequest{Kind: "storageclass", Format: skeinv1.Format_FORMAT_JSON})
	if err == nil {
		classes, err = ParseClasses(list.GetDocument())
	}
	if err != nil {
		return []string{"cannot check for other default classes: " + clierr.From(err).Message}
	}

	for _, name := range classes.Others {
		warnings = append(warnings, fmt.Sprintf("storageclass/%s is a default class too, and claims get the one that was created last; "+
			`remove its annotation is-default-class with "skein edit storageclass/%[1]s"`, name))
	}
	return warnings
}
