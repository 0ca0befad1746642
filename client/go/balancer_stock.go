//go:build portolan_stock_policy

package portolan

// The build tag leaves the picker out, for a version of grpc-go with which it does not compile.
func registerPicker() bool { return false }
