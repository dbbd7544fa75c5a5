package compat

// Header has the Format of the CLI in a request, and that of the agent in a response. Release 0.7.0 and
// other API clients do not send it.
const Header = "Skein-Format"
