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
		return &Stored{Claims: []StoredClaim{claim}, VolumeKinds: true}, nil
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
