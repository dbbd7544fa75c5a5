package compose

import (
	"path/filepath"
	"testing"
)

func TestUnknownRestartPolicyRefused(t *testing.T) {
	const (
		hint          = "  hint: use \"no\", always, unless-stopped, on-failure or on-failure:NUMBER\n"
		conditionHint = "  hint: use none, on-failure or any\n"
	)
	for policy, want := range map[string]string{
		`restart: "no"`: "", "restart: no": "", "restart: always": "", "restart: unless-stopped": "", "restart: on-failure": "", "restart: on-failure:3": "",
		"restart: allways":                              "refused: compose.yaml:4: restart: unknown policy \"allways\"\n" + hint,
		"restart: on-failure:x":                         "refused: compose.yaml:4: restart: unknown policy \"on-failure:x\"\n" + hint,
		"restart: always:3":                             "refused: compose.yaml:4: restart: unknown policy \"always:3\"\n" + hint,
		"deploy: {restart_policy: {condition: any}}":    "",
		"deploy: {restart_policy: {condition: always}}": "",
		"deploy: {restart_policy: {condition: never}}":  "refused: compose.yaml:4: restart_policy: unknown condition \"never\"\n" + conditionHint,
	} {
		t.Run(policy, func(t *testing.T) {
			t.Chdir(writeProject(t, map[string]string{"compose.yaml": "services:\n  web:\n    image: web\n    " + policy + "\n"}))
			if got := refusalText(t, "compose.yaml"); got != want {
				t.Errorf("got:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}

func TestReplicasSetOnlyIfSpecified(t *testing.T) {
	for line, want := range map[string]any{
		"": nil, "scale: 1": 1, "scale: 0": 0, "deploy: {replicas: 3}": 3, "deploy: {mode: replicated}": nil,
	} {
		t.Run(line, func(t *testing.T) {
			dir := writeProject(t, map[string]string{"compose.yaml": "services:\n  web:\n    image: web\n    " + line + "\n"})
			manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}})
			if err != nil {
				t.Fatal(err)
			}
			for _, obj := range manifest.Objects {
				if obj.Fields["kind"] != "Deployment" {
					continue
				}
				if got := obj.Fields["spec"].(object)["replicas"]; got != want {
					t.Errorf("replicas = %v, want %v", got, want)
				}
				return
			}
			t.Error("no Deployment in the manifest")
		})
	}
}

// refusalText returns the refusals for a file as the user sees them, or "" if the file converts.
func refusalText(t *testing.T, file string) string {
	t.Helper()
	_, err := Convert(t.Context(), Options{Files: []string{file}})
	if err == nil {
		return ""
	}
	refused, ok := err.(Refusals) //nolint:errorlint // Convert does not wrap Refusals
	if !ok {
		t.Fatal(err)
	}
	return formatNotes("refused", refused)
}
