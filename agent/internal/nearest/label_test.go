package nearest

import (
	"slices"
	"strings"
	"testing"
)

func TestLabelSuggestsOnlyForTypos(t *testing.T) {
	nodes := slices.Values([]map[string]string{
		{"kubernetes.io/hostname": "node1", "kubernetes.io/os": "linux", "topology.kubernetes.io/zone": "a", "example.com/ssd": "true", "disk": "hdd"},
		{"kubernetes.io/hostname": "node2", "kubernetes.io/os": "linux"},
	})
	for typed, want := range map[string]string{
		"kubernetes.io/hostnme=node1":     "kubernetes.io/hostname=node1",
		"kubernets.io/os=linux":           "kubernetes.io/os=linux",
		"hostname=node2":                  "kubernetes.io/hostname=node2",
		"kubernetes.io/zone=a":            "topology.kubernetes.io/zone=a",
		"kubernetes.io/os=Linux":          "kubernetes.io/os=linux",
		"kubernetes.io/os=linx":           "kubernetes.io/os=linux",
		"kubernetes.io/os=linux":          "",
		"kubernetes.io/os=windows":        "",
		"kubernetes.io/hostname=node3":    "",
		"topology.kubernetes.io/zone=b":   "",
		"topology.kubernetes.io/region=a": "",
		"example.com/gpu=true":            "",
		"disk=ssd":                        "",
	} {
		key, value, _ := strings.Cut(typed, "=")
		if got := Label(key, value, nodes); got != want {
			t.Errorf("%s: got %q, want %q", typed, got, want)
		}
	}
}
