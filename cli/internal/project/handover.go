package project

import (
	"slices"

	"github.com/skein-dev/skein/cli/compose"
)

// writerSet maps a service's app label to the claims and host paths that it mounts read-write.
type writerSet map[string][]string

func (w writerSet) add(app string, pod *storedPod) {
	for _, m := range pod.mounts() {
		if volume := m.claim + m.hostPath; volume != "" && !m.readOnly {
			w[app] = append(w[app], volume)
		}
	}
}

// handovers returns the services that must give up a volume: their Pods write to it now, but in
// objects it is written by a different service instead.
func handovers(pods []storedPod, objects []compose.Object) (map[string]bool, error) {
	current := writerSet{}
	desired := writerSet{}
	for _, pod := range pods {
		if pod.Status.Phase != "Succeeded" && pod.Status.Phase != "Failed" {
			current.add(pod.Metadata.Labels["app"], &pod)
		}
	}
	for _, o := range objects {
		if o.Service == "" {
			continue
		}
		template, err := templateOf(o)
		if err != nil {
			return nil, err
		}
		desired.add(o.App(), template)
	}
	acquired := map[string]bool{}
	for app, volumes := range desired {
		for _, volume := range volumes {
			acquired[volume] = acquired[volume] || !slices.Contains(current[app], volume)
		}
	}
	services := map[string]bool{}
	for app, volumes := range current {
		if slices.ContainsFunc(volumes, func(volume string) bool { return acquired[volume] && !slices.Contains(desired[app], volume) }) {
			services[app] = true
		}
	}
	return services, nil
}
