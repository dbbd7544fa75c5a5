package compose

import "testing"

func TestBuildPlatform(t *testing.T) {
	t.Parallel()
	mixed := []map[string]any{{archLabel: "amd64", hostnameLabel: "nas"}, {archLabel: "arm64", hostnameLabel: "pi"}}
	for _, tc := range []struct {
		keys  string
		nodes []map[string]any
		want  string
	}{
		{"build: .", mixed[1:], "linux/arm64"},
		{"build: .", mixed, "stdin:2: web can be built for only one architecture, but its nodes have amd64 and arm64"},
		{"build: ., platform: linux/x86_64", mixed, "linux/amd64"},
		{"build: ., platform: linux/arm/v7", mixed, "linux/arm/v7"},
		{"build: ., deploy: {placement: {constraints: [node.hostname == pi]}}", mixed, "linux/arm64"},
		{"build: {platforms: [linux/amd64, linux/arm64/v8]}", mixed[1:], "linux/arm64/v8"},
		{"build: {platforms: [linux/amd64]}", mixed[1:], "stdin:2: build.platforms does not include linux/arm64, which the nodes require"},
	} {
		text := "services:\n  web: {" + tc.keys + "}\n"
		manifest, err := Convert(t.Context(), Options{Files: []string{Stdin}, Texts: map[string][]byte{Stdin: []byte(text)}, Name: "shop"})
		if err != nil {
			t.Fatal(err)
		}
		if request := manifest.Images[0]; request.Reference != "shop-web" || !request.Never {
			t.Errorf("%s: got %+v, want image shop-web that is never pulled", tc.keys, request)
		}
		got, err := manifest.Images[0].Build.Platform(tc.nodes)
		if err != nil {
			got = err.Error()
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.keys, got, tc.want)
		}
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	const path = "spec template metadata annotations " + settingsAnnotation + "web"
	runKeyCases(t, []keyCase{
		{"pids_limit: -1\n    umask: 0o022\n    oom_score_adj: 0", path, "null", ""},
		{"pids_limit: 50\n    cpuset: 0-1\n    oom_score_adj: -5\n    umask: 0o077", path, "pids=50 cpuset=0-1 oom-score-adj=-5 umask=077", ""},
		{"deploy: {resources: {limits: {pids: 50}}}", path, "pids=50", ""},
		{"\n  db: {image: db, oom_score_adj: 500}", path, "oom-score-adj=0", ""},
		{"group_add: [video, 44]", path, "group=video", ""},
		{"logging: {options: {max-size: 1m, max-file: '3'}}", path, "log-bytes=3145728", ""},
		{"logging: {options: {max-size: big}}", path, "", `stdin:4: logging.options: max-size "big" or max-file "1" is not valid`},
		{"cpuset: all", path, "", `stdin:4: cpuset: "all" is not a list of CPUs`},
	})
}
