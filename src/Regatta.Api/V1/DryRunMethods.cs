using Google.Protobuf;
using Google.Protobuf.WellKnownTypes;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Api.V1;

/// <summary>
/// Serves the dry runs that <see cref="DryRunInterceptor"/> sends, with the handlers of the real methods. List a method only if every
/// path of its handler reaches <see cref="Call.EndIfDryRun"/> before it changes anything.
/// </summary>
internal sealed class DryRunMethods(
    KvService kv, TablesService tables, HistoryService history, SiteService site, IEnumerable<IFeatureService> features,
    ServerOptions options)
{
    /// <summary>Binds the methods that follower sites forward.</summary>
    public void BindForwarded(ServiceBinderBase binder) => BindForwarded(binder, withTables: true);

    private void BindForwarded(ServiceBinderBase binder, bool withTables)
    {
        Bind(binder, "regatta.v1.KV", nameof(kv.Txn), TxnRequest.Parser, kv.Txn);
        Bind(binder, "regatta.v1.KV", nameof(kv.DeleteRange), DeleteRangeRequest.Parser, kv.DeleteRange);
        if (withTables)
            Bind(binder, "regatta.v1.Tables", nameof(tables.Delete), DeleteTableRequest.Parser, tables.Delete);
        foreach (IFeatureService feature in features.Where(static feature => feature.IsForwarded))
            feature.BindDryRuns(binder);
    }

    public void BindAll(ServiceBinderBase binder)
    {
        BindForwarded(binder, options.TablesEnabled);
        Bind(binder, "regatta.v1ext.History", nameof(history.Revert), PastState.Parser, history.Revert);
        Bind(binder, "regatta.v1ext.Site", nameof(site.Adopt), AdoptRequest.Parser, site.Adopt);
        Bind(binder, "regatta.v1ext.Site", nameof(site.ChangeNode), ChangeNodeRequest.Parser, site.ChangeNode);
        foreach (IFeatureService feature in features.Where(static feature => !feature.IsForwarded))
            feature.BindDryRuns(binder);
    }

    public static void Bind<TRequest>(
        ServiceBinderBase binder, string service, string name, MessageParser<TRequest> parser,
        Func<TRequest, ServerCallContext, Task> handler)
        where TRequest : IMessage<TRequest> => binder.AddMethod(
        new Method<object, object>(
            MethodType.Unary, service, name + DryRunInterceptor.MethodSuffix, MarshallerOf(parser), MarshallerOf(Empty.Parser)),
        (object request, ServerCallContext context) => RunAsync(IncomingGrpcCall.Of(context), () => handler((TRequest)request, context)));

    private static Marshaller<object> MarshallerOf(MessageParser parser) => new(
        static (message, output) => output.Complete(((IMessage)message).ToByteArray()),
        input => parser.ParseFrom(input.PayloadAsReadOnlySequence()));

    private static async Task<object> RunAsync(Call call, Func<Task> handler)
    {
        await call.DryRunAsync(handler);
        return new Empty();
    }
}
