using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Server.Sites.Relays;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Adds relaying to the services of the replication port. If a call's headers ask for relaying (see <see cref="RelayOrder"/>), the call is
/// forwarded to the leader site instead of being served locally.
/// </summary>
internal sealed class RelayingPort(IServicePort port, RelayedCalls relayed, LeaderSiteCalls leaderSite) : IServicePort
{
    public void Add(Action<ServiceBinderBase> bind) =>
        port.Add(binder => bind(new UntypedBinder(new Binder(binder, relayed, leaderSite))));

    /// <summary>Registers each method with a handler that first checks whether the call must be relayed to the leader site.</summary>
    private sealed class Binder(ServiceBinderBase inner, RelayedCalls relayed, LeaderSiteCalls leaderSite) : ServiceBinderBase
    {
        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler)
        {
            inner.AddMethod(method, (TRequest request, ServerCallContext context) =>
                OrderOf(method, context) is { } order ? PassOnAsync(request, order, context) : handler!(request, context));

            async Task<TResponse> PassOnAsync(TRequest request, RelayOrder order, ServerCallContext context)
            {
                TResponse? reply = null;
                await leaderSite.PassOnAsync(method, request, order, context, one => Task.FromResult(reply = one));
                return reply ?? throw new ServerException(
                    ErrorKind.Unknown,
                    "the leader site ended the call without a reply; a write may have been applied, so check with a read before you retry");
            }
        }

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, ServerStreamingServerMethod<TRequest, TResponse>? handler) =>
            inner.AddMethod(method, (TRequest request, IServerStreamWriter<TResponse> replies, ServerCallContext context) =>
                OrderOf(method, context) is { } order
                    ? leaderSite.PassOnAsync(method, request, order, context, replies.WriteAsync)
                    : handler!(request, replies, context));

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, ClientStreamingServerMethod<TRequest, TResponse>? handler) =>
            inner.AddMethod(method, handler);

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, DuplexStreamingServerMethod<TRequest, TResponse>? handler) =>
            inner.AddMethod(method, handler);

        /// <summary>Decides whether to forward the call to the leader site.</summary>
        /// <returns>The call's parsed relay headers if it must be forwarded, or null if this node should answer it.</returns>
        private RelayOrder? OrderOf(IMethod method, ServerCallContext context)
        {
            if (SiteMetadata.ReadOrder(HttpCall.Of(context).Request.Headers) is not { } order)
                return null;
            bool isOfClient =
                method.ServiceName is "regatta.v1.KV" or "regatta.v1.Tables" or "regatta.v1ext.Etcd" or "regatta.v1ext.Releases";
            bool isOfSite = method is { ServiceName: "replication.v1.Metadata", Name: "Probe" or "Break" or "Revoke" or "Meet" };
            return (isOfClient || isOfSite) && relayed.PassesOn(GrpcCall.Of(context), order.Relays, order.Epoch, isOfClient) ? order : null;
        }
    }
}
