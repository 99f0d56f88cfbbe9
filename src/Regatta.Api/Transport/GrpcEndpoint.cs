namespace Regatta.Api.Transport;

/// <summary>
/// An empty placeholder for <typeparamref name="TService"/>, because the gRPC library requires a class for each service. <see
/// cref="EndpointMethods{TService}"/> binds the real methods, so that each call gets the error handling of <see cref="CallGuard"/> without
/// the cost of an interceptor.
/// </summary>
internal sealed class GrpcEndpoint<TService>;
