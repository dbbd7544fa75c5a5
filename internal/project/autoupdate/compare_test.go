package autoupdate

import (
	"slices"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestDifferences(t *testing.T) {
	image := func(volume, command string, env ...string) *skeinv1.ImageConfig {
		return &skeinv1.ImageConfig{Volumes: []string{volume}, Command: []string{command}, DataVariables: DataVariables(env)}
	}
	running := image("/data", "serve", "PG_MAJOR=17", "PG_VERSION=17.1")

	for name, tt := range map[string]struct {
		next       *skeinv1.ImageConfig
		overridden []Field
		want       []string
	}{
		"minor version":    {next: image("/data", "serve", "PG_MAJOR=17", "PG_VERSION=17.2")},
		"major version":    {next: image("/db", "serve", "PG_MAJOR=18", "PGDATA=/db/18"), want: []string{"PGDATA", "PG_MAJOR", "VOLUME"}},
		"removed variable": {next: image("/data", "serve"), want: []string{"PG_MAJOR"}},
		"command in use":   {next: image("/data", "run", "PG_MAJOR=17"), want: []string{"CMD"}},
		"unread command":   {next: image("/data", "run", "PG_MAJOR=17"), overridden: []Field{Command}},
	} {
		if got := (&Rule{Overridden: tt.overridden}).Differences(running, tt.next); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
