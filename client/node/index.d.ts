/** Registers `xds:///` targets and Portolan's picker. Call it before creating a client, in place of `register` of `@grpc/grpc-js-xds`. */
export function register(): void;
