package node

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func sourceUpdate(kind, name string, data map[string]string) *skeinv1.SourcesResponse {
	src := &skeinv1.Source{Key: &skeinv1.SourceKey{Kind: kind, Namespace: "default", Name: name}, Data: map[string][]byte{}}
	for k, v := range data {
		src.Data[k] = []byte(v)
	}
	return &skeinv1.SourcesResponse{Put: src}
}

// sendSources sends a complete snapshot of sources, as a voter would.
func (w *world) sendSources(updates ...*skeinv1.SourcesResponse) {
	w.node.UpdatePodConfig(&skeinv1.SourcesResponse{Reset_: true})
	for _, msg := range updates {
		w.node.UpdatePodConfig(msg)
	}
	w.node.UpdatePodConfig(&skeinv1.SourcesResponse{Synced: true})
}

func withVolumes(volumes ...corev1.Volume) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Labels = map[string]string{"app": "a", "tier": "front"}
		for _, v := range volumes {
			p.Spec.Volumes = append(p.Spec.Volumes, v)
			c := &p.Spec.Containers[0]
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: v.Name, MountPath: "/" + v.Name})
		}
	}
}

func fromConfigMap(name string) corev1.Volume {
	return corev1.Volume{Name: "conf", VolumeSource: corev1.VolumeSource{
		ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}},
	}}
}

func (w *world) files(pod, volume string) map[string]string {
	out := map[string]string{}
	for path, f := range w.volumes.FilesOf("uid-"+pod, volume) {
		out[path] = string(f.Data)
	}
	return out
}

func TestConfigMapVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.putObject(newPod("a", withVolumes(fromConfigMap("app"))))
		advance(time.Second)
		w.sendSources()
		advance(time.Second)
		if s := w.get("a").Status.ContainerStatuses[0].State.Waiting; s == nil || s.Reason != reasonConfig || !strings.Contains(s.Message, `ConfigMap "app"`) {
			t.Errorf("waiting state = %+v, want a configuration error that names the ConfigMap", s)
		}
		advance(10 * time.Minute) // reach the maximum backoff
		w.sendSources(sourceUpdate(object.KindConfigMap, "app", map[string]string{"mode": "one"}))
		advance(time.Second)
		if len(w.running("a")) != 1 || w.files("a", "conf")["mode"] != "one" {
			t.Fatalf("1s after the ConfigMap arrived: %d running, files %v; want 1 with mode=one", len(w.running("a")), w.files("a", "conf"))
		}
		w.sendSources(sourceUpdate(object.KindConfigMap, "app", map[string]string{"mode": "two", "more": "x"}))
		advance(time.Second)
		if diff := cmp.Diff(map[string]string{"mode": "two", "more": "x"}, w.files("a", "conf")); diff != "" {
			t.Errorf("after a change (-want +got):\n%s", diff)
		}
		w.sendSources() // deleted: the Pod keeps its files
		advance(time.Second)
		if got := w.files("a", "conf")["mode"]; got != "two" || len(w.running("a")) != 1 {
			t.Errorf("after deletion: mode = %q, want two in a running Pod", got)
		}
		stop()
		w.delete("a", 0)
		defer w.run()()
		advance(time.Minute)
		if left, _ := w.volumes.Pods(); len(left) > 0 {
			t.Errorf("volumes remain for %v", left)
		}
	})
}

func TestLateConfigMapCausesNoWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a", withVolumes(fromConfigMap("app"))))
		advance(100 * time.Millisecond)
		if s := w.get("a").Status.ContainerStatuses; len(s) > 0 && s[0].State.Waiting.Reason != "ContainerCreating" {
			t.Errorf("waiting state = %+v, want ContainerCreating", s[0].State.Waiting)
		}
		w.sendSources(sourceUpdate(object.KindConfigMap, "app", nil))
		advance(100 * time.Millisecond)
		if len(w.running("a")) != 1 {
			t.Error("the Pod is not running after the ConfigMap arrived")
		}
		if warnings := w.warnings(t); len(warnings) > 0 {
			t.Errorf("events %q, want none", warnings)
		}
	})
}

func TestSourceCacheSurvivesAgentRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.sendSources(sourceUpdate(object.KindConfigMap, "app", map[string]string{"mode": "one"}), sourceUpdate(object.KindSecret, "old", map[string]string{"k": "v"}))
		stop()
		defer w.run()() // no voter sends sources to the new agent
		w.putObject(newPod("a", withVolumes(fromConfigMap("app"))))
		w.putObject(newPod("b", withVolumes(fromConfigMap("new"))))
		advance(10 * time.Second)
		if len(w.running("a")) != 1 {
			t.Error("a Pod whose sources are cached did not start without a voter")
		}
		if s := w.get("b").Status.ContainerStatuses[0].State.Waiting; s == nil || !strings.Contains(s.Message, containerspec.ErrNotSynced.Error()) {
			t.Errorf("waiting state of the uncached Pod = %+v, want the error for a missing sync", s)
		}
		w.sendSources(sourceUpdate(object.KindConfigMap, "app", map[string]string{"mode": "one"}))
		if kept, _ := w.volumes.Kept(); len(kept) != 1 {
			t.Errorf("got %d cached sources, want 1", len(kept))
		}
	})
}

func TestDownwardFilesFollowThePod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		mode := int32(0o400)
		w.putObject(newPod("a", withVolumes(corev1.Volume{Name: "down", VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{
			Items: []corev1.DownwardAPIVolumeFile{
				{Path: "labels", FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.labels"}, Mode: &mode},
				{Path: "deep/cpu", ResourceFieldRef: &corev1.ResourceFieldSelector{ContainerName: "c", Resource: "limits.cpu", Divisor: resource.MustParse("1m")}},
			},
		}}})))
		advance(time.Second)
		want := map[string]string{"labels": "app=\"a\"\ntier=\"front\"", "deep/cpu": "2000"}
		if diff := cmp.Diff(want, w.files("a", "down")); diff != "" {
			t.Errorf("files (-want +got):\n%s", diff)
		}
		if got := w.volumes.FilesOf("uid-a", "down")["labels"].Mode; got != 0o400 {
			t.Errorf("mode = %o, want 400", got)
		}
		pod := w.get("a")
		pod.Labels["tier"] = "back"
		w.putObject(pod)
		advance(time.Second)
		if got := w.files("a", "down")["labels"]; !strings.Contains(got, `tier="back"`) {
			t.Errorf("labels file after a label change = %q, want the new value", got)
		}
	})
}

func TestEmptyDirOverLimitEvictsPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		limit := resource.MustParse("1Mi")
		w.putObject(newPod("a", withVolumes(corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: &limit}}})))
		w.volumes.Fill("uid-a", "data", 1<<20)
		advance(time.Minute)
		if got := w.get("a").Status.Phase; got != corev1.PodRunning {
			t.Fatalf("phase at exactly the limit = %s, want Running", got)
		}
		w.volumes.Fill("uid-a", "data", 1<<20+1)
		advance(2 * measureInterval)
		s := w.get("a").Status
		if s.Phase != corev1.PodFailed || s.Reason != reasonEvicted || !strings.Contains(s.Message, `"data"`) || len(w.running("a")) > 0 {
			t.Errorf("got %s %s %q, %d running; want an eviction", s.Phase, s.Reason, s.Message, len(w.running("a")))
		}
	})
}

func TestEphemeralStorageHasLimits(t *testing.T) {
	const mib = 1 << 20
	disk := func(text string) corev1.ResourceRequirements {
		return corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse(text)}}
	}
	empty := corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
	tests := map[string]struct {
		main, side               corev1.ResourceRequirements
		inMain, inSide, inVolume int64 // bytes written in each container and in the volume
		want                     string
	}{
		"no limit":                     {inMain: 1 << 40, inVolume: 1 << 40},
		"at the limit":                 {main: disk("3Mi"), inMain: mib, inVolume: 2 * mib},
		"container over limit":         {main: disk("1Mi"), side: disk("9Mi"), inMain: mib + 1, want: "container c has written 1048577 bytes, which exceeds its ephemeral-storage limit of 1Mi"},
		"too many files":               {main: disk("9Pi"), inMain: 4096 * (maxEntries + 1), want: "container c has an ephemeral-storage limit and has written more than 200000 files"},
		"total over limit":             {main: disk("1Mi"), side: disk("1Mi"), inMain: mib, inSide: mib, inVolume: 1, want: "use 2097153 bytes, which exceeds the total ephemeral-storage limit of 2Mi"},
		"missing limit counts as 0":    {main: disk("2Mi"), inSide: 2*mib + 1, want: "total ephemeral-storage limit"},
		"volume without its own limit": {main: disk("2Mi"), inVolume: 3 * mib, want: "total ephemeral-storage limit"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, containertest.RunForever)
				defer w.run()()
				pod := newPod("a", withVolumes(empty))
				pod.Spec.Containers[0].Resources = tt.main
				side := *pod.Spec.Containers[0].DeepCopy()
				side.Name = "side"
				side.Resources = tt.side
				pod.Spec.Containers = append(pod.Spec.Containers, side)
				w.mu.Lock()
				w.written = map[string]int64{"uid-a.c.0": tt.inMain, "uid-a.side.0": tt.inSide}
				w.mu.Unlock()
				w.putObject(pod)
				w.volumes.Fill("uid-a", "data", tt.inVolume)
				advance(2 * measureInterval)
				s := w.get("a").Status
				switch {
				case tt.want == "" && s.Phase != corev1.PodRunning:
					t.Errorf("phase %s, reason %s, message %q; want Running", s.Phase, s.Reason, s.Message)
				case tt.want != "" && (s.Phase != corev1.PodFailed || s.Reason != reasonEvicted || !strings.Contains(s.Message, tt.want) || len(w.running("a")) > 0):
					t.Errorf("phase %s, reason %s, message %q; want an eviction with %q", s.Phase, s.Reason, s.Message, tt.want)
				}
			})
		})
	}
}

func TestNodeEnforcesMountPolicy(t *testing.T) {
	for policy, source := range map[string]corev1.VolumeSource{
		object.AnnotationHostPath: {HostPath: &corev1.HostPathVolumeSource{Path: "/etc"}},
		core.AnnotationNFS:        {NFS: &corev1.NFSVolumeSource{Server: "files.example.com", Path: "/srv"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var (
				mu   sync.Mutex
				seen container.Spec
			)
			w := newWorld(t, func(spec container.Spec) containertest.Process {
				mu.Lock()
				defer mu.Unlock()
				seen = spec
				return containertest.Process{Runs: containertest.Forever}
			})
			defer w.run()()
			w.putObject(newPod("a", withVolumes(corev1.Volume{Name: "host", VolumeSource: source})))
			w.sendSources()
			advance(time.Minute)
			if s := w.get("a").Status.ContainerStatuses[0].State.Waiting; s == nil || s.Reason != reasonConfig || !strings.Contains(s.Message, policy) {
				t.Errorf("without %s: waiting state = %+v, want a configuration error that names the annotation", policy, s)
			}
			w.sendSources(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: "default", Allows: []string{policy}}})
			advance(time.Minute)
			mu.Lock()
			defer mu.Unlock()
			if len(w.running("a")) != 1 || len(seen.Mounts) != 1 || seen.Security.Allowed.HostPaths != (policy == object.AnnotationHostPath) {
				t.Errorf("with %s: %d running, spec %+v; want 1 running with the mount", policy, len(w.running("a")), seen)
			}
		})
	}
}

func TestEphemeralVolumeClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		defer w.run()()
		pod := newPod("a", withVolumes(corev1.Volume{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{}}}}))
		if err := core.SetPodVolumes(pod, map[string]core.PodVolume{"a-scratch": {ID: "pvc-1", New: true}}); err != nil {
			t.Fatal(err)
		}
		w.putObject(pod)
		w.sendSources()
		advance(time.Minute)
		if len(w.running("a")) != 1 {
			t.Errorf("the Pod is not running: %+v", w.get("a").Status.ContainerStatuses)
		}
	})
}

// The node also checks that the namespace allows privileged containers.
func TestNodeEnforcesPrivilegedPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var seen container.Spec
		w := newWorld(t, func(spec container.Spec) containertest.Process {
			mu.Lock()
			defer mu.Unlock()
			seen = spec
			return containertest.Process{Runs: containertest.Forever}
		})
		defer w.run()()
		yes := true
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: &yes}
		}))
		w.sendSources()
		advance(time.Minute)
		if s := w.get("a").Status.ContainerStatuses[0].State.Waiting; s == nil || s.Reason != reasonConfig || !strings.Contains(s.Message, object.AnnotationPrivileged) {
			t.Errorf("without the policy: waiting state = %+v, want a configuration error that names the annotation", s)
		}
		w.sendSources(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: "default", Allows: []string{object.AnnotationPrivileged}}})
		advance(time.Minute)
		mu.Lock()
		defer mu.Unlock()
		if len(w.running("a")) != 1 || !seen.Security.Privileged {
			t.Errorf("with the policy: %d running, security %+v; want 1 privileged container", len(w.running("a")), seen.Security)
		}
	})
}

// The node also checks that the namespace allows non-default capabilities.
func TestNodeEnforcesCapabilityPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		defer w.run()()
		for name, add := range map[string]corev1.Capability{"a": "SYS_TIME", "b": "CHOWN"} {
			w.putObject(newPod(name, func(p *corev1.Pod) {
				p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Capabilities: &corev1.Capabilities{Add: []corev1.Capability{add}}}
			}))
		}
		allow := func(capability string) {
			w.sendSources(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: "default", Allows: []string{object.AnnotationCapabilities + "=" + capability}}})
			advance(time.Minute)
		}
		allow("NET_ADMIN")
		s := w.get("a").Status.ContainerStatuses[0].State.Waiting
		if s == nil || s.Reason != reasonConfig || !strings.Contains(s.Message, "SYS_TIME") || !strings.Contains(s.Message, object.AnnotationCapabilities) {
			t.Errorf("without the policy: waiting state = %+v, want a configuration error that names the annotation", s)
		}
		if len(w.running("b")) != 1 {
			t.Error("a Pod that adds a default capability is not running")
		}
		allow("SYS_TIME")
		if len(w.running("a")) != 1 {
			t.Errorf("the Pod is still not running: %+v", w.get("a").Status.ContainerStatuses)
		}
	})
}

// A hostPath of a device type grants the container access to the device.
func TestHostPathDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		seen := map[string]container.Mount{}
		w := newWorld(t, func(spec container.Spec) containertest.Process {
			mu.Lock()
			defer mu.Unlock()
			seen[spec.Sandbox.Name] = spec.Mounts[0]
			return containertest.Process{Runs: containertest.Forever}
		})
		defer w.run()()
		for name, kind := range map[string]corev1.HostPathType{"char": corev1.HostPathCharDev, "block": corev1.HostPathBlockDev, "any": corev1.HostPathUnset} {
			w.putObject(newPod(name, withVolumes(corev1.Volume{Name: "dev", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/dev/fuse", Type: &kind}}})))
		}
		w.sendSources(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: "default", Allows: []string{object.AnnotationHostPath}}})
		advance(time.Minute)
		mu.Lock()
		defer mu.Unlock()
		if len(seen) != 3 || !seen["char"].Device || !seen["block"].Device || seen["any"].Device {
			t.Errorf("mounts = %+v, want device access only for the character and block device types", seen)
		}
		if slices.Contains(seen["char"].Options, "nodev") {
			t.Error("the device is mounted with nodev")
		}
	})
}

// A container waits for its seccomp profile and reports why.
func TestContainerWaitsForSeccompProfile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		defer w.run()()
		profile := "team/web.json"
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.SecurityContext = &corev1.PodSecurityContext{
				SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeLocalhost, LocalhostProfile: &profile},
			}
		}))
		w.sendSources()
		advance(time.Minute)
		if s := w.get("a").Status.ContainerStatuses[0].State.Waiting; s == nil || s.Reason != reasonConfig || !strings.Contains(s.Message, profile) {
			t.Errorf("without the profile: waiting state = %+v, want a configuration error that names the profile", s)
		}
		w.driver.AddProfile(profile)
		advance(10 * time.Minute)
		if len(w.running("a")) != 1 {
			t.Errorf("the Pod is still not running: %+v", w.get("a").Status.ContainerStatuses)
		}
	})
}

// As in a MySQL StatefulSet, the first init container does not mount the volume.
func TestVolumeCreatedOnFirstMount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, d := scriptedWorld(t, map[string]containertest.Process{"one": runsFor(3, 0), "two": runsFor(2, 0)})
		defer w.run()()
		w.putObject(newPod("a", withClaim("v1", nil), withInit("one", "two")))
		advance(time.Minute)
		if got, want := d.read(), "one starts at 0s, two starts at 3s, c starts at 5s"; got != want {
			t.Errorf("got  %s\nwant %s; waiting state %+v", got, want, w.get("a").Status.ContainerStatuses[0].State.Waiting)
		}
	})
}
