package spec

// Pod is the object that "run -it" creates.
type Pod struct {
	APIVersion string        `json:"apiVersion"`
	Kind       string        `json:"kind"`
	Metadata   Meta          `json:"metadata"`
	Spec       OneOffPodSpec `json:"spec"`
}

type OneOffPodSpec struct {
	RestartPolicy string                 `json:"restartPolicy"`
	Containers    []InteractiveContainer `json:"containers"`
	Volumes       []PodVolume            `json:"volumes,omitempty"`
}

type InteractiveContainer struct {
	Container
	Stdin     bool `json:"stdin,omitempty"`
	StdinOnce bool `json:"stdinOnce,omitempty"`
	TTY       bool `json:"tty,omitempty"`
}

// The fields of a readiness probe that "skein run" sets.
type (
	Probe struct {
		HTTP   *ProbeHTTP `json:"httpGet,omitempty"`
		TCP    *ProbePort `json:"tcpSocket,omitempty"`
		Period int        `json:"periodSeconds"`
	}
	ProbePort struct {
		Port int `json:"port"`
	}
	ProbeHTTP struct {
		Path string `json:"path"`
		ProbePort
	}
)

// MountedVolume is a parsed --volume flag.
type MountedVolume struct {
	Claim, Path      string
	Size             string
	ReadOnly, Shared bool
	Mirrored         bool
	Directory        bool // mirrored=false
}

// The fields of volumes and claims that "skein run" sets.
type (
	VolumeMount struct {
		Name      string `json:"name"`
		MountPath string `json:"mountPath"`
		ReadOnly  bool   `json:"readOnly,omitempty"`
	}
	PodVolume struct {
		Name  string    `json:"name"`
		Claim ClaimName `json:"persistentVolumeClaim"`
	}
	ClaimName struct {
		Name string `json:"claimName"`
	}
	Strategy struct {
		Type string `json:"type"`
	}
	VolumeClaim struct {
		APIVersion string    `json:"apiVersion"`
		Kind       string    `json:"kind"`
		Metadata   Meta      `json:"metadata"`
		Spec       ClaimSpec `json:"spec"`
	}
	ClaimSpec struct {
		AccessModes []string      `json:"accessModes"`
		Resources   ClaimRequests `json:"resources"`
		Class       string        `json:"storageClassName,omitempty"`
	}
	ClaimRequests struct {
		Requests map[string]string `json:"requests"`
	}
)

// Mount adds the volume mounts to a container and returns the matching Pod volumes.
func (c *Container) Mount(volumes []MountedVolume) (podVolumes []PodVolume) {
	seen := map[string]bool{}
	for _, v := range volumes {
		c.VolumeMounts = append(c.VolumeMounts, VolumeMount{Name: v.Claim, MountPath: v.Path, ReadOnly: v.ReadOnly})
		if !seen[v.Claim] {
			seen[v.Claim] = true
			podVolumes = append(podVolumes, PodVolume{Name: v.Claim, Claim: ClaimName{v.Claim}})
		}
	}
	return podVolumes
}
