package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/network"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
)

const bridgeOption = "com.docker.network.bridge."

var (
	addrOf     = netip.MustParseAddr
	equateNets = cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})
)

// addNetwork adds a bridge network with the subnet 172.OCTET.0.0/16, and gives its containers addresses.
func (s *server) addNetwork(name string, octet byte, edit func(*dockerengine.Network)) {
	var n dockerengine.Network
	n.Name = name
	n.Driver = "bridge"
	next := netip.AddrFrom4([4]byte{172, octet, 0, 0})
	n.IPAM.Config = []network.IPAMConfig{{Subnet: netip.PrefixFrom(next, 16)}}
	if edit != nil {
		edit(&n)
	}
	if s.Networks == nil {
		s.Networks = map[string]dockerengine.Network{}
	}
	s.Networks[name] = n

	next = next.Next() // the gateway
	for _, c := range s.Containers {
		if endpoint := c.NetworkSettings.Networks[name]; endpoint != nil {
			next = next.Next()
			endpoint.IPAddress = next
		}
	}
}

// bind sets the addresses on which Docker has published the blog's port.
func (s *server) bind(addresses ...string) {
	var bindings []network.PortBinding
	for _, text := range addresses {
		bindings = append(bindings, network.PortBinding{HostIP: addrOf(text), HostPort: "8081"})
	}
	s.container("blog-web-1").NetworkSettings.Ports = network.PortMap{network.MustParsePort("8080/tcp"): bindings}
}

func movingProject(t *testing.T, p *Plan, name string) *Project {
	t.Helper()
	for _, g := range p.Groups {
		if i := slices.IndexFunc(g.Projects, func(project *Project) bool { return project.Name == name }); i >= 0 {
			return g.Projects[i]
		}
	}
	t.Fatalf("%s does not move:\n%s", name, p)
	return nil
}

func TestMoveKeepsSubnetsAndAddresses(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.run("backup", "web")
	s.addNetwork("bridge", 17, nil)
	s.addNetwork("shop_default", 18, nil)
	s.addNetwork("web", 19, nil)
	s.addNetwork("blog_default", 20, nil)
	shop := movingProject(t, s.plan(t), "shop")

	var stored []string
	for _, d := range shop.DockerNetworks {
		stored = append(stored, fmt.Sprint(d.Name, " ", d.Node, " ", d.Subnet, " ", d.Gateway, " ", d.Reserved))
	}
	want := []string{"shop_default n1 172.18.0.0/16 172.18.0.1 []", "web n1 172.19.0.0/16 172.19.0.1 [172.19.0.4]", "bridge n1 172.17.0.0/16 172.17.0.1 []"}
	if diff := cmp.Diff(want, stored); diff != "" {
		t.Errorf("records (-want +got):\n%s", diff)
	}

	spec := shop.Manifest.Network.Spec
	wantAddresses := map[string]netip.Addr{"web": addrOf("172.18.0.2"), "db": addrOf("172.18.0.3"), "cache": addrOf("172.18.0.4")}
	if diff := cmp.Diff(wantAddresses, spec.Network("shop_default").Addresses, equateNets); diff != "" {
		t.Errorf("addresses (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(&composenet.Origin{Node: "n1", HostGateway: addrOf("172.17.0.1")}, spec.Origin, equateNets); diff != "" {
		t.Errorf("origin (-want +got):\n%s", diff)
	}
}

func TestPlanNamesNeighborsOnTheDefaultBridge(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.run("backup", "bridge")
	s.container("blog-web-1").NetworkSettings.Networks["bridge"] = &network.EndpointSettings{}
	s.addNetwork("bridge", 17, nil)

	expectText(t, s.plan(t), "on Docker's default bridge, it is cut off from backup")
}

func TestInterruptedMoveKeepsTheStoredNetwork(t *testing.T) {
	t.Parallel()
	stored := composenet.ProjectSpec{
		Isolated: true, IPv6: new(false), Origin: &composenet.Origin{Node: "n1", Relayed: true},
		Networks: []composenet.Network{{Name: "blog_default", Addresses: map[string]netip.Addr{"web": addrOf("172.20.0.7")}}},
	}
	for phase, resumes := range map[dockerproject.Phase]bool{dockerproject.InImporting: true, dockerproject.Returned: false} {
		s := newServer(t)
		s.storedNetwork = compose.StoredNetwork{Spec: stored}
		s.addNetwork("blog_default", 20, nil)
		r := s.record("blog", phase, "blog")
		if resumes {
			s.stopForMove(r)
			s.bind()
		}

		blog := movingProject(t, s.plan(t), "blog")
		if keeps := cmp.Equal(stored, blog.Network.Spec, equateNets); keeps != resumes || (len(blog.DockerNetworks) == 0) != resumes {
			t.Errorf("in phase %s, the move stores %+v and %+v", phase, blog.Network.Spec, blog.DockerNetworks)
		}
	}
}

func TestPortsOpenWhereDockersDo(t *testing.T) {
	t.Parallel()
	onLoopback := func(n *dockerengine.Network) { n.Options = map[string]string{compose.HostBindingOption: "127.0.0.1"} }
	for name, test := range map[string]struct {
		edit    func(*dockerengine.Network)
		bound   []string
		listed  string
		problem string
	}{
		"both families":    {bound: []string{"0.0.0.0", "::"}, listed: "8081"},
		"no IPv6":          {bound: []string{"0.0.0.0"}, listed: "8081"},
		"default address":  {edit: onLoopback, bound: []string{"127.0.0.1"}, listed: "127.0.0.1:8081"},
		"internal":         {edit: func(n *dockerengine.Network) { n.Internal = true }},
		"unknown cause":    {bound: []string{"127.0.0.1"}, problem: "skein would publish ports of web that Docker does not: 8080/tcp on 0.0.0.0, 8080/tcp on ::"},
		"open in Docker":   {edit: onLoopback, bound: []string{"127.0.0.1", "::1"}, problem: "skein would not publish ports of web that Docker does: 8080/tcp on ::1"},
		"macvlan":          {edit: func(n *dockerengine.Network) { n.Driver = "macvlan" }, problem: "the network blog_default has the driver macvlan"},
		"without exchange": {edit: func(n *dockerengine.Network) { n.Options = map[string]string{bridgeOption + "enable_icc": "false"} }, problem: "enable_icc=false"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServer(t)
			s.addNetwork("blog_default", 20, test.edit)
			s.bind(test.bound...)

			p := s.plan(t)
			if test.problem != "" {
				expectText(t, p, "blog cannot move", test.problem)
				return
			}
			var got []string
			for _, port := range movingProject(t, p, "blog").Manifest.Published {
				got = append(got, port.Addr.String())
			}
			if !slices.Equal(got, test.bound) {
				t.Errorf("the port opens on %q, want %q", got, test.bound)
			}
			if listed := strings.Join(movingProject(t, p, "blog").Ports, " "); listed != test.listed {
				t.Errorf("the plan lists %q, want %q", listed, test.listed)
			}
		})
	}
}

func TestNetworkOfAnotherServerIsRefused(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.storedNetwork.Docker = []composenet.Docker{{Name: "web", Node: "n2"}, {Name: "bridge", Node: "n2"}, {Name: "blog_default", Node: "n1"}}

	p := s.plan(t)
	expectText(t, p, "shop cannot move", "a network named web has already moved from Docker on n2")
	movingProject(t, p, "blog")
}

func TestClientsOfAFixedAddressStayWithIt(t *testing.T) {
	t.Parallel()
	plan := func(selected ...string) *Plan {
		s := newServer(t)
		s.selected = selected
		s.container("shop-db-1").State.Paused = true
		s.container("shop-web-1").NetworkSettings.Networks["web"].IPAMConfig = &network.EndpointIPAMConfig{IPv4Address: addrOf("172.19.0.53")}
		return s.plan(t)
	}

	all := plan()
	expectText(t, all, "proxy cannot move", "it would lose the ipv4_address 172.19.0.53 of shop-web-1, because shop cannot move")
	movingProject(t, all, "blog")
	movingProject(t, plan("proxy"), "proxy")
}

func TestPortFromARangeMustStayTheSame(t *testing.T) {
	t.Parallel()
	plan := func(published string) *Plan {
		s := newServer(t)
		s.edit("blog", "8081:8080", published+":8080")
		s.container("blog-web-1").HostConfig.PortBindings = network.PortMap{network.MustParsePort("8080/tcp"): {{HostPort: published}}}
		s.bind("0.0.0.0", "::") // port 8081
		return s.plan(t)
	}

	movingProject(t, plan("8081-8085"), "blog")
	expectText(t, plan("8080-8085"), "blog cannot move", "Docker publishes 8081 for web, but skein would publish 8080")
}

func TestUserOfANetworkNamespaceKeepsAProjectInDocker(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.files["torrent"] = "services: {client: {image: 'app:1', network_mode: 'container:blog-web-1'}}"
	s.start("torrent", "client", "app:1").HostConfig.NetworkMode = "container:id-blog-web-1"
	s.selected = []string{"blog"}

	expectText(t, s.plan(t), "blog cannot move", "torrent-client-1 uses the network of blog-web-1")
}
