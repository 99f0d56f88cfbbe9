namespace Regatta.Api.Transport;

/// <summary>
/// An empty placeholder, because the gRPC library requires a service class. <see cref="GrpcMethodRegistry"/> binds the real methods, so
/// that each call gets the error handling of <see cref="CallGuard"/> without the cost of an interceptor.
/// </summary>
internal sealed class PlaceholderGrpcService;
