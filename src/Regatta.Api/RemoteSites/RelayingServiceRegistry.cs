using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.V1;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Replication.Relays;
using EtcdCall = Regatta.Protocol.V1Ext.EtcdCall;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Adds relaying to the services of the replication port. If a call's headers ask for relaying (see <see cref="CallRelayOptions"/>), the
/// call is forwarded to the leader site instead of being served locally.
/// </summary>
internal sealed class RelayingServiceRegistry(
    IGrpcServiceRegistry port, CallRelayPolicy relayed, LeaderSiteCallRunner leaderSite, ReplyMemoryReserver reservations)
    : IGrpcServiceRegistry
{
    public void Add(Action<ServiceBinderBase> bind) =>
        port.Add(binder => bind(new TypeErasingServiceBinder(new RelayingBinder(binder, relayed, leaderSite, reservations))));

    /// <returns>A command that returns the same records as the request, or null if it returns none.</returns>
    private static (ByteString Table, TableCommand Command)? ToCommandForReplyEstimate(object request)
    {
        try
        {
            return request switch
            {
                PutRequest { PrevKv: true } put => (put.Table, new PutCommand(put.Key.Memory, default, WantPrevious: true)),
                DeleteRangeRequest { PrevKv: true } delete => (delete.Table, new DeleteRangeCommand(
                    KeyRange.FromWire(delete.Key.Memory, delete.RangeEnd.Memory), WantPrevious: true, WantCount: false)),
                TxnRequest txn => (txn.Table, V1RequestMapper.ToCommand(txn)),
                EtcdCall { Range: { } range } etcd =>
                    (etcd.Table, CommandForms.SingleOpTxn(new TxnOp.Select(EtcdRequestMapper.ToRangeQuery(range)))),
                EtcdCall { Put: { PrevKv: true } put } etcd => (etcd.Table, EtcdRequestMapper.ToPutCommand(put)),
                EtcdCall { DeleteRange: { } delete } etcd => (etcd.Table, EtcdRequestMapper.ToDeleteCommand(delete)),
                EtcdCall { Txn: { } txn } etcd => (etcd.Table, EtcdRequestMapper.ToTxn(txn)),
                _ => null,
            };
        }
        catch (ServerException)
        {
            // The request may be of a newer version. The leader site decides whether it is valid.
            return null;
        }
    }

    private sealed class RelayingBinder(
        ServiceBinderBase inner, CallRelayPolicy relayed, LeaderSiteCallRunner leaderSite, ReplyMemoryReserver reservations)
        : ServiceBinderBase
    {
        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler)
        {
            inner.AddMethod(method, (TRequest request, ServerCallContext context) =>
                GetRelayOptions(method, context) is { } relay ? RelayUnaryAsync(request, relay, context) : handler!(request, context));

            async Task<TResponse> RelayUnaryAsync(TRequest request, CallRelayOptions relay, ServerCallContext context)
            {
                TResponse? reply = null;
                await RelayAsync(method, request, relay, context, response => Task.FromResult(reply = response));
                return reply ?? throw new ServerException(
                    ErrorKind.Unknown,
                    "the leader site ended the call without a reply; a write may have been applied, so check with a read before you retry");
            }
        }

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, ServerStreamingServerMethod<TRequest, TResponse>? handler) =>
            inner.AddMethod(method, (TRequest request, IServerStreamWriter<TResponse> replies, ServerCallContext context) =>
                GetRelayOptions(method, context) is { } relay
                    ? RelayAsync(method, request, relay, context, replies.WriteAsync)
                    : handler!(request, replies, context));

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, ClientStreamingServerMethod<TRequest, TResponse>? handler) =>
            inner.AddMethod(method, handler);

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, DuplexStreamingServerMethod<TRequest, TResponse>? handler) =>
            inner.AddMethod(method, handler);

        private async Task RelayAsync<TRequest, TReply>(
            Method<TRequest, TReply> method, TRequest request, CallRelayOptions relay, ServerCallContext context, Func<TReply, Task> send)
            where TRequest : class
            where TReply : class
        {
            if (request is RangeRequest range)
                await reservations.ReserveForwardedAsync(IncomingGrpcCall.Of(context), range.Table, V1RequestMapper.ToQuery(range));
            else if (ToCommandForReplyEstimate(request) is var (table, command))
                await reservations.ReserveForwardedAsync(IncomingGrpcCall.Of(context), table, command);
            await leaderSite.RelayAsync(method, request, relay, context, send);
        }

        /// <returns>The call's parsed relay headers if it must be forwarded, or null if this node should answer it.</returns>
        private CallRelayOptions? GetRelayOptions(IMethod method, ServerCallContext context)
        {
            if (ForwardedCallHeaders.ReadRelayOptions(HttpCallContext.GetHttpContextOf(context).Request.Headers) is not { } relay)
                return null;
            bool isClientCall =
                method.ServiceName is "regatta.v1.KV" or "regatta.v1.Tables" or "regatta.v1ext.Etcd" or "regatta.v1ext.Releases";
            bool isSiteCall =
                method is { ServiceName: "replication.v1.Metadata", Name: "Probe" or "Break" or "Revoke" or "Meet" or "ReportNewerData" };
            if ((isClientCall || isSiteCall)
                && relayed.ShouldForward(IncomingGrpcCall.Of(context), relay.HopCount, relay.Epoch, isClientCall))
                return relay;
            return null;
        }
    }
}
