# A container with a user namespace becomes the owner of these devices, which all of a process share.
s/^\tfor _, ad := range AllowedDevices {$/& own := *ad; ad = \&own/
# Edits by which runc's packages libcontainer and internal/pathrs call the files that are added to them.
# Each keeps runc's own way for a process that no resident runc has started.
s/^type initConfig struct {$/& Prepared *prepared `json:",omitempty"`;/
s/c\.newInitConfig(p)/prepare(&)/
s/^\treturn containerInit(it, /\tconfig.Prepared.accept()\n&/
s/seccomp\.InitSeccomp(/given.loadSeccomp(seccomp.InitSeccomp, /
s/cgroups\.GetCgroupMounts(false)/given.cgroupMounts()/
s/mountToRootfs(c, mountEntry{Mount: b})/given.bindCgroup(c, b)/
s/^func OpenInRoot(/func openInRoot(/
s/return pathrs\.MkdirAllHandle(/return mkdirAll(pathrs.MkdirAllHandle, /
s/utils\.WriteJSON(p\.comm\.initSockParent, p\.config)/sendConfig(p.comm.initSockParent, p.config)/
s/json\.NewDecoder(initPipe)\.Decode(&config)/receiveConfig(initPipe, json.NewDecoder, \&config)/
s/ := procfs\.ProcSelfFdReadlink(/ := pathrs.PathOf(procfs.ProcSelfFdReadlink, /
s/^func prepareRootfs(.*{$/& defer pathrs.KeepDescriptors()();/
