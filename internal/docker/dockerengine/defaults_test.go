package dockerengine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestReadDefaults(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		args, file string
		want       Defaults
		wantErr    bool
	}{
		"an empty file": {args: "-H fd:// --containerd=/run/c.sock -D"},
		"the file": {
			file: "\ufeff" + `{"dns": ["10.0.0.2"], "dns-search": ["lan"], "dns-opts": ["ndots:2"], "init": true, "debug": true}`,
			want: Defaults{DNS: []string{"10.0.0.2"}, DNSSearch: []string{"lan"}, DNSOptions: []string{"ndots:2"}, Init: true},
		},
		"arguments": {
			args: "-Hunix:///run/h.sock --debug --dns 10.0.0.2 --log-level warn --dns=10.0.0.3 --init", file: `{"dns-search": ["lan"]}`,
			want: Defaults{DNS: []string{"10.0.0.2", "10.0.0.3"}, DNSSearch: []string{"lan"}, Init: true},
		},
		"another file":    {args: "--config-file /nonexistent", file: `{"init": true}`},
		"an invalid file": {file: `{"init": tru`, wantErr: true},
	} {
		file := filepath.Join(t.TempDir(), "daemon.json")
		if err := os.WriteFile(file, []byte(tt.file), 0o600); err != nil {
			t.Fatal(err)
		}

		got, err := readDefaults(strings.Fields(tt.args), file)
		if diff := cmp.Diff(tt.want, got); diff != "" || (err != nil) != tt.wantErr {
			t.Errorf("%s: error %v, defaults (-want +got):\n%s", name, err, diff)
		}
	}
}
