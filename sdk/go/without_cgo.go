//go:build !cgo

package zms

// This name is undefined on purpose. It is the only error of a build without cgo.
const _ = zms_needs_cgo__install_gcc_and_set_CGO_ENABLED_1
