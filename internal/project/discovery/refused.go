package discovery

// ConditionRefused is true on a Pod whose socket has recently refused a call. Its message lists the calls.
const ConditionRefused = "skein.dev/SocketRefused"

// ReasonChange is the reason of ConditionRefused if a call would have changed something. Many programs work
// without some of their other calls.
const ReasonChange = "ChangeRefused"
