package compose

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestClaimWithoutASizeStaysEnlarged(t *testing.T) {
	t.Parallel()
	stored := func(context.Context, string) (*Stored, error) {
		claim := StoredClaim{Name: "data", Annotations: map[string]string{SourceAnnotation: "volume:data"}, Enlarged: "19Gi"}
		return &Stored{Claims: []StoredClaim{claim}}, nil
	}

	for volume, want := range map[string]string{"{}": "19Gi", "{x-skein: {size: 30Gi}}": "30Gi"} {
		file := filepath.Join(t.TempDir(), "compose.yaml")
		text := "services: {web: {image: app, volumes: ['data:/data']}}\nvolumes: {data: " + volume + "}\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		m, err := Convert(t.Context(), Options{Files: []string{file}, Name: "shop", Stored: stored})
		if err != nil {
			t.Fatal(err)
		}

		claim := m.Objects[slices.IndexFunc(m.Objects, func(o Object) bool { return o.Name() == "data" })]
		if got := nestedObject(claim.Fields, "spec", "resources", "requests")["storage"]; got != want {
			t.Errorf("volume %s: size %v, want %s", volume, got, want)
		}
	}
}

func TestSizeThatAMoveChoseStaysADefault(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ stored, want string }{
		"enlarged by a move":   {"19Gi", "19Gi"},
		"enlarged by the user": {"10Gi", "10Gi"},
		"enlarged by both":     {"15Gi", "10Gi"},
	} {
		stored := func(context.Context, string) (*Stored, error) {
			annotations := map[string]string{SourceAnnotation: "volume:data", defaultSizeAnnotation: tt.stored}
			return &Stored{Claims: []StoredClaim{{Name: "data", Annotations: annotations, Enlarged: "19Gi"}}}, nil
		}
		file := filepath.Join(t.TempDir(), "compose.yaml")
		text := "services: {web: {image: app, volumes: ['data:/data']}}\nvolumes: {data: {}}\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		m, err := Convert(t.Context(), Options{Files: []string{file}, Name: "shop", Stored: stored})
		if err != nil {
			t.Fatal(err)
		}

		claim := m.Objects[slices.IndexFunc(m.Objects, func(o Object) bool { return o.Name() == "data" })]
		if got := nestedObject(claim.Fields, "metadata", "annotations")[defaultSizeAnnotation]; got != tt.want {
			t.Errorf("%s: default size %v, want %s", name, got, tt.want)
		}
	}
}
