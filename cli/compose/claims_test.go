package compose

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// convertStored converts a project against a cluster that has the given claims. The image "keeps"
// has the VOLUME /image/data.
func convertStored(t *testing.T, text string, stored Stored, files ...string) (*Manifest, error) {
	t.Helper()
	dir := writeProject(t, map[string]string{"compose.yaml": text})
	for _, name := range files {
		at := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, []byte(name), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return Convert(t.Context(), Options{
		Name: "shop", Files: []string{filepath.Join(dir, "compose.yaml")},
		Stored: func(context.Context, string) (*Stored, error) { return &stored, nil },
		Inspect: func(_ context.Context, requests []ImageRequest) (map[string]*Image, error) {
			images := map[string]*Image{}
			for _, r := range requests {
				images[r.Service] = &Image{Digest: "sha256:1"}
				if r.Reference == "keeps" {
					images[r.Service].Volumes = []string{"/image/data"}
				}
			}
			return images, nil
		},
	})
}

var checksumSuffix = regexp.MustCompile(`-[0-9a-f]{8}$`)

// mountTable lists the mounts of all services as "SERVICE TARGET CLAIM[/SUBPATH]". Checksums in names
// are replaced by #.
func mountTable(m *Manifest) []string {
	var out []string
	for _, o := range m.Objects {
		spec := nestedObject(o.Fields, "spec", "template", "spec")
		volumes, _ := spec["volumes"].([]any)
		containers, _ := spec["containers"].([]any)
		for _, container := range containers {
			mounts, _ := nestedObject(container)["volumeMounts"].([]any)
			for _, item := range mounts {
				mount := nestedObject(item)
				volume := volumes[slices.IndexFunc(volumes, func(v any) bool { return nestedObject(v)["name"] == mount["name"] })]
				source := "other"
				if claim, ok := nestedObject(volume, "persistentVolumeClaim")["claimName"].(string); ok {
					subPath, _ := mount["subPath"].(string)
					source = path.Join(checksumSuffix.ReplaceAllString(claim, "-#"), subPath)
				} else if nestedObject(volume, "secret") != nil {
					source = "files"
				}
				out = append(out, fmt.Sprint(nestedObject(container)["name"], " ", mount["mountPath"], " ", source))
			}
		}
	}
	slices.Sort(out)
	return out
}

func claimWithSource(name, source string) StoredClaim {
	return StoredClaim{Name: name, Annotations: map[string]string{SourceAnnotation: source}}
}

func TestClaimAssignment(t *testing.T) {
	const volumeAndDirectory = `
services: {app: {image: x, volumes: [./data:/up]}, db: {image: x, volumes: [data:/db]}}
volumes: {data: {}}`
	const nested = `services: {a: {image: x, volumes: [./data:/data]}, b: {image: x, volumes: [./data/up:/up]}}`
	for name, test := range map[string]struct {
		file    string
		files   []string
		stored  Stored
		want    []string
		refusal string
	}{
		"directory does not take a volume's name": {file: volumeAndDirectory, want: []string{"app /up dir-data", "db /db data"}},
		"recorded source overrides the name": {
			file: volumeAndDirectory, stored: Stored{Claims: []StoredClaim{claimWithSource("data", "dir:data")}},
			want: []string{"app /up data", "db /db data-#"},
		},
		"similar names": {
			file:   "services: {a: {image: x, volumes: [a_b:/1, a-b:/2]}}\nvolumes: {a_b: {}, a-b: {}}",
			stored: Stored{Claims: []StoredClaim{claimWithSource("a-b", "volume:a_b")}}, want: []string{"a /1 a-b", "a /2 a-b-#"},
		},
		"name": {
			file: "services: {a: {image: x, volumes: [pp:/1, qq:/2, rr:/3]}}\nvolumes: {pp: {name: shared}, qq: {name: shop_old}, rr: {name: made, external: true}}",
			want: []string{"a /1 shared", "a /2 old", "a /3 made"},
		},
		"nested directories": {file: nested, want: []string{"a /data dir-data", "b /up dir-data/up"}},
		"parent mounted later": {
			file: nested, stored: Stored{Claims: []StoredClaim{claimWithSource("up", "dir:data/up")}},
			want: []string{"a /data dir-data", "a /data/up up", "b /up up"},
		},
		"parent no longer mounted": {
			file:   `services: {b: {image: x, volumes: ["./data/up:/up:ro"]}}`,
			stored: Stored{Claims: []StoredClaim{claimWithSource("dir-data", "dir:data")}}, want: []string{"b /up dir-data/up"},
		},
		"files": {
			file:  `services: {a: {image: x, volumes: [./c:/c, ./w:/w]}, b: {image: x, volumes: ["./c/f:/f:ro", "./w:/w:ro", "./r:/r:ro"]}}`,
			files: []string{"c/f", "w", "r"},
			want:  []string{"a /c dir-c", "a /w file-w/w", "b /f dir-c/f", "b /r files", "b /w file-w/w"},
		},
		"writable directory inside a read-only one": {
			file:  `services: {a: {image: x, volumes: ["./c:/c:ro"]}, b: {image: x, volumes: [./c/certs:/certs]}}`,
			files: []string{"c/f"}, want: []string{"a /c files", "a /c/certs dir-c-certs-#", "b /certs dir-c-certs-#"},
		},
		"image volumes": {
			file: `services: {a: {image: keeps}, b: {image: x, volumes_from: [a]}, c: {image: keeps, volumes: [all:/image]}, d: {image: keeps, tmpfs: [/image/data]}}
volumes: {all: {}}`,
			want: []string{"a /image/data anon-a-image-data-#", "b /image/data anon-a-image-data-#", "c /image all", "d /image/data other"},
		},
		"legacy claims follow the stored workloads": {
			file: volumeAndDirectory,
			stored: Stored{Claims: []StoredClaim{{Name: "data"}, {Name: "data-folder"}}, Uses: []ClaimUse{
				{Claim: "data", Container: "app", Target: "/up"}, {Claim: "data-folder", Container: "db", Target: "/db", FromImage: true},
			}},
			want: []string{"app /up data", "db /db data-folder"},
		},
		"new service does not take a legacy claim": {
			file:   volumeAndDirectory,
			stored: Stored{Claims: []StoredClaim{{Name: "data"}}, Uses: []ClaimUse{{Claim: "data", Container: "db", Target: "/db"}}},
			want:   []string{"app /up dir-data", "db /db data"},
		},
		"legacy claims after down": {
			file:   "services: {a: {image: x, volumes: [./files:/1, key:/2, /tmp/x]}}\nvolumes: {key: {name: other}}",
			stored: Stored{Claims: []StoredClaim{{Name: "files"}, {Name: "key"}, {Name: "a-tmp-x"}}},
			want:   []string{"a /1 files", "a /2 key", "a /tmp/x a-tmp-x"},
		},
		"ambiguous legacy claim": {file: volumeAndDirectory, stored: Stored{Claims: []StoredClaim{{Name: "data"}}}, refusal: "may store dir:data or volume:data"},
		"separate legacy copies": {file: nested, stored: Stored{Claims: []StoredClaim{{Name: "data"}, {Name: "data-up"}}}, refusal: "twice, first in claim "},
		"one legacy copy detached by the user": {
			file: nested, stored: Stored{Claims: []StoredClaim{{Name: "data"}, claimWithSource("data-up", "none")}},
			want: []string{"a /data data", "b /up data/up"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, err := convertStored(t, test.file, test.stored, test.files...)
			if err != nil || test.refusal != "" {
				if err == nil || test.refusal == "" || !strings.Contains(err.Error(), test.refusal) {
					t.Fatalf("got error %v, want %q", err, test.refusal)
				}
				return
			}
			if diff := cmp.Diff(test.want, mountTable(m)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestSourcesGetDistinctClaims(t *testing.T) {
	long := strings.Repeat("x", 60)
	m, err := convertStored(t, `
services: {a: {image: x, volumes: [./a/b:/1, ./a-b:/2, ./A-b:/3, ./.a-b:/4, ../a-b:/5, dir-a-b:/6, `+long+`1:/7, `+long+`2:/8, /a/b, /a-b]}}
volumes: {dir-a-b: {}, `+long+`1: {}, `+long+`2: {}}`, Stored{})
	if err != nil {
		t.Fatal(err)
	}
	if len(m.Claims) != 10 {
		t.Errorf("got %d claims, want 10: %v", len(m.Claims), mountTable(m))
	}
}

func TestVolumeGroups(t *testing.T) {
	m, err := convertStored(t, `
services:
  a: {image: x, volumes: [one:/1], deploy: {placement: {constraints: [node.hostname == n1]}}}
  b: {image: x, volumes: [two:/2], deploy: {placement: {constraints: [node.hostname == n2]}}}
  c: {image: x, volumes: [one:/1, two:/2, nas:/n]}
  d: {image: x, volumes: [own:/o, nas:/n]}
volumes: {one: {}, two: {}, own: {}, nas: {driver_opts: {type: nfs, o: addr=nas, device: ":/x"}}}`, Stored{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, g := range m.VolumeGroups(func(string) bool { return false }) {
		got = append(got, fmt.Sprint(g.Claims, g.CanSplit(), g.Conflict != nil))
	}
	if diff := cmp.Diff([]string{"[one two] true true", "[own] false false"}, got); diff != "" {
		t.Errorf("claims, can split, conflict (-want +got):\n%s", diff)
	}
}
