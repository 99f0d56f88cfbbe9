namespace Regatta.Api.Transport;

/// <summary>
/// The service class that the gRPC library requires for <typeparamref name="TService"/>. It has no methods of its own:
/// <see cref="EndpointMethods{TService}"/> binds them, so that each call goes through <see cref="CallGuard"/> without the cost of an
/// interceptor.
/// </summary>
internal sealed class GrpcEndpoint<TService>;
