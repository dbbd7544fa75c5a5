package fields

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/network"

	"github.com/skein-dev/skein/cli/compose"
)

// limitDiffers ignores a limit that only the file has, because Docker drops those that the kernel lacks.
func limitDiffers(inDocker, inFile int64) bool { return inDocker > 0 && inDocker != inFile }

// limitsOf returns deploy.resources.limits, which override the service's own keys.
func limitsOf(s *Subject) *types.Resource {
	deploy := cmp.Or(s.Service.Keys.Deploy, &types.DeployConfig{})
	return cmp.Or(deploy.Resources.Limits, &types.Resource{})
}

func memoryDiffers(_ any, s *Subject) bool {
	return limitDiffers(s.Container.HostConfig.Memory, int64(cmp.Or(limitsOf(s).MemoryBytes, s.Service.Keys.MemLimit)))
}

func cpusDiffer(_ any, s *Subject) bool {
	const precision = 0.002 // Compose rounds to a float32
	inDocker := float64(s.Container.HostConfig.NanoCPUs) / 1e9
	inFile := cmp.Or(float64(limitsOf(s).NanoCPUs), float64(s.Service.Keys.CPUS))
	return inDocker > 0 && math.Abs(inDocker-inFile) > precision
}

func quotaDiffers(_ any, s *Subject) bool {
	return limitDiffers(s.Container.HostConfig.CPUQuota, s.Service.Keys.CPUQuota)
}

func cpusetDiffers(value any, s *Subject) bool {
	return !isZero(value) && value != s.Service.Keys.CPUSet
}

func pidsDiffer(_ any, s *Subject) bool {
	limit := s.Container.HostConfig.PidsLimit
	return limit != nil && limitDiffers(*limit, cmp.Or(limitsOf(s).Pids, s.Service.Keys.PidsLimit))
}

// reliesOnSwap ignores the amount that Docker allows by default, which is as much again as the limit.
func reliesOnSwap(_ any, s *Subject) bool {
	h := s.Container.HostConfig
	isUnlimited := h.MemorySwap < 0 && s.Service.Keys.MemSwapLimit < 0 // Docker also reports -1 if the kernel cannot limit swap
	return s.Engine.HasSwap && h.Memory > 0 && (isUnlimited || h.MemorySwap > 2*h.Memory)
}

func hostnameDiffers(value any, s *Subject) bool {
	return s.Service.Keys.Hostname != "" && value != s.Service.Keys.Hostname
}

func restartDiffers(_ any, s *Subject) bool {
	if s.Interrupted {
		return false
	}
	policy := s.Container.HostConfig.RestartPolicy
	if cmp.Or(string(policy.Name), "no") != cmp.Or(s.Service.Restart, "no") {
		return true
	}
	return policy.IsOnFailure() && policy.MaximumRetryCount != s.Service.MaxRetries
}

func privilegedDiffers(value any, s *Subject) bool { return value != s.Service.Keys.Privileged }
func readOnlyDiffers(value any, s *Subject) bool   { return value != s.Service.Keys.ReadOnly }

func addedCapabilitiesDiffer(_ any, s *Subject) bool {
	return !maps.Equal(capabilities(s.Container.HostConfig.CapAdd), capabilities(s.Service.Keys.CapAdd))
}

func droppedCapabilitiesDiffer(_ any, s *Subject) bool {
	return !maps.Equal(capabilities(s.Container.HostConfig.CapDrop), capabilities(s.Service.Keys.CapDrop))
}

func capabilities(names []string) map[string]bool {
	set := map[string]bool{}
	for _, name := range names {
		set[strings.TrimPrefix(strings.ToUpper(name), "CAP_")] = true
	}
	return set
}

func unmasksPaths(_ any, s *Subject) bool {
	isUnconfined := func(option string) bool { return strings.Replace(option, "=", ":", 1) == "systempaths:unconfined" }
	return !s.Service.Keys.Privileged && slices.ContainsFunc(s.Service.Keys.SecurityOpt, isUnconfined)
}

// needsHostCgroups reads the file, because a container that was created under cgroup v1 keeps that default.
func needsHostCgroups(value any, s *Subject) bool {
	return value == "host" && s.Service.Keys.Cgroup == "host" && s.Engine.Info.CgroupVersion == "2"
}

func needsRuntime(_ any, s *Subject) bool {
	switch s.Container.HostConfig.Runtime {
	case "", "runc", "crun", "io.containerd.runc.v2", "io.containerd.runtime.v1.linux":
		return false
	case "nvidia": // as the daemon's default, it only wraps runc unless a container requests a GPU
		return slices.ContainsFunc(s.Container.Config.Env, func(v string) bool { return strings.HasPrefix(v, "NVIDIA_VISIBLE_DEVICES=") })
	}
	return true
}

func isLogRead(value any, s *Subject) bool {
	return !isZero(value) && s.Engine.LogReader != "" && s.Container.HostConfig.LogConfig.Type == "json-file"
}

func hasJournalOptions(_ any, s *Subject) bool {
	log := s.Container.HostConfig.LogConfig
	for name, value := range log.Config {
		isBuffering := name == "mode" || name == "max-buffer-size" || strings.HasPrefix(name, "cache-")
		isKeptTag := name == "tag" && compose.SupportsLogTag(value)
		if log.Type == compose.LogJournald && !isBuffering && !isKeptTag {
			return true
		}
	}
	return false
}

// hasFixedMAC reads the file, because Docker also reports the addresses that it has generated.
func hasFixedMAC(value any, s *Subject) bool {
	isFixed := func(n *types.ServiceNetworkConfig) bool { return n != nil && n.MacAddress != "" }
	keys := s.Service.Keys
	return !isZero(value) && (keys.MacAddress != "" || slices.ContainsFunc(slices.Collect(maps.Values(keys.Networks)), isFixed))
}

func isOff(value any) bool {
	on, err := strconv.ParseBool(fmt.Sprint(value))
	return err == nil && !on
}

func separatesContainers(value any, s *Subject) bool { return isOff(value) && !s.Alone }
func skipsMasquerade(value any, s *Subject) bool     { return isOff(value) && !s.Network.Internal }

func countIPv4Subnets(s *Subject) int {
	return len(slices.DeleteFunc(slices.Clone(s.Network.IPAM.Config), func(pool network.IPAMConfig) bool { return !pool.Subnet.Addr().Is4() }))
}

func lacksIPv4(_ any, s *Subject) bool         { return s.Network.EnableIPv6 && countIPv4Subnets(s) == 0 }
func hasSeveralSubnets(_ any, s *Subject) bool { return countIPv4Subnets(s) > 1 }

func hasIgnoredOptions(value any, _ *Subject) bool {
	options, _ := value.(map[string]any)
	list, _ := options["o"].(string)
	return slices.ContainsFunc(strings.Split(list, ","), func(option string) bool {
		if options["type"] == "tmpfs" {
			return strings.Contains(option, "=") && !strings.HasPrefix(option, "size=")
		}
		return options["type"] == "none" && slices.Contains([]string{"noexec", "nosuid"}, option)
	})
}

func hasOwnSeccomp(_ any, s *Subject) bool {
	return slices.ContainsFunc(s.Engine.Info.SecurityOptions, func(option string) bool {
		profile, isSeccomp := strings.CutPrefix(option, "name=seccomp,profile=")
		return isSeccomp && profile != "default" && profile != "builtin"
	})
}
