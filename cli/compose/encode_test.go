package compose

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// The golden files hold what running projects were applied with, including the hashes and the names
// that derive from them. A line that changes there restarts a service, reruns a Job or changes an
// object at the user's next apply.
func TestOutputIsStable(t *testing.T) {
	t.Parallel()
	placement := &inplace.Placement{
		Spec:   inplace.Spec{Node: "n1", Directory: "/srv/shop", Home: "/root"},
		Status: inplace.Status{Volumes: []inplace.Volume{{Path: "/srv/shop/conf", Claim: "dir-conf"}}},
	}
	data := claimWithSource("data", "volume:data")
	data.Replaced = 1_700_000_000_000
	uploads := claimWithSource("uploads", "volume:uploads")

	for name, stored := range map[string]Stored{
		"isolated": {Network: &StoredNetwork{}},
		"in-place": {Placement: placement, Claims: []StoredClaim{data, uploads}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			record := Object{Fields: apifields.Encode(&corev1.Secret{Data: map[string][]byte{recordKeyKey: []byte("fixed key")}})}
			record.Fields["kind"] = "Secret"
			record.Fields["metadata"] = object{"name": RecordName}
			outdated := Object{Fields: object{"kind": "ConfigMap", "metadata": object{"name": "motd"}}}

			got := convertToText(t, Options{
				Files:       []string{"testdata/stable/stack.yaml"},
				Environ:     []string{"TOKEN=s3cret"},
				Root:        "testdata/machine",
				Inspect:     inspectStable,
				Env:         &memoryEnv{t: t, objects: []Object{record}},
				Stored:      func(context.Context, string) (*Stored, error) { return &stored, nil },
				StoredFiles: func(context.Context, string) (_, _ []Object, _ error) { return []Object{outdated}, nil, nil },
			})
			_, documents, ok := strings.Cut(got, "--- ")
			if !ok {
				t.Fatal(got)
			}
			checkGolden(t, filepath.Join("testdata", "stable", name+".txt"), "--- "+documents)
		})
	}
}

func inspectStable(_ context.Context, requests []ImageRequest) (map[string]*Image, error) {
	images := map[string]*Image{}
	for _, r := range requests {
		image := &Image{Digest: fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(r.Reference))), Command: []string{"/default"}}
		if r.Service == "db" {
			image.Volumes = []string{"/var/log/postgresql"}
			image.Healthcheck = &Healthcheck{Test: []string{"CMD", "pg_isready"}}
		}
		images[r.Service] = image
	}
	return images, nil
}

func TestValuesThatTheAPITypesCannotHold(t *testing.T) {
	t.Parallel()
	const web = "services:\n  web:\n    image: web\n"
	for text, want := range map[string]string{
		web + "    tmpfs: ['/a:size=big']\n":                                                            `stdin:4: "big" is not a size`,
		web + "    volumes: [db:/a]\nvolumes:\n  db: {driver_opts: {size: big}}\n":                      `stdin:6: "big" is not a size`,
		web + "    volumes: [db:/a]\nvolumes:\n  db: {driver_opts: {type: tmpfs, o: size=big}}\n":       `stdin:6: "big" is not a size`,
		web + "    volumes: [db:/a]\nvolumes:\n  db: {driver_opts: {size: big}, x-skein: {size: 5G}}\n": "storage: 5Gi",
		web + "    scale: 4294967297\n":                                                                 fmt.Sprint("replicas: ", math.MaxInt32),
	} {
		got := convertToText(t, Options{Files: []string{Stdin}, Texts: map[string][]byte{Stdin: []byte(text)}, Name: "shop"})
		if !strings.Contains(got, want) {
			t.Errorf("%s\ngot:\n%s\nwant %s", text, got, want)
		}
	}
}
