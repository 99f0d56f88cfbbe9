using System.Diagnostics;
using Google.Protobuf;
using Google.Protobuf.Reflection;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Protocol.V1;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>A client's trace continues on this node, and at the leader site if the call is forwarded.</summary>
internal static class CallTracing
{
    public const string SourceName = "Regatta.Node";

    private static readonly ActivitySource Source = new(SourceName);

    /// <summary>If tracing is off, calls must have no tracing overhead.</summary>
    public static bool IsEnabled => Source.HasListeners();

    /// <summary>
    /// Starts the span of an API call. The calling method must be async, so that .NET restores <see cref="Activity.Current"/> when the
    /// calling method returns.
    /// </summary>
    /// <returns>Null if the call is not traced.</returns>
    public static Activity? Start(object request, ServerCallContext call)
    {
        HttpContext http = HttpCallContext.GetHttpContextOf(call);
        // The web server's own activity is not recorded, so keep it from becoming the parent of our span.
        Activity.Current = null;
        _ = ActivityContext.TryParse(
            http.Request.Headers.TraceParent, http.Request.Headers.TraceState, isRemote: true, out ActivityContext parentContext);
        Activity? span = Source.StartActivity(call.Method[1..], ActivityKind.Server, parentContext);
        if (span is not { IsAllDataRequested: true })
            return span;
        span.SetTag("rpc.system", "grpc").SetTag("rpc.method", call.Method[1..]).SetTag("server.port", http.Connection.LocalPort);
        if (GetProtobufField(request, "table") is ByteString table)
            span.SetTag("regatta.table", table.DecodeName());
        return span;
    }

    public static void End(Activity? span, object? reply, RpcException? error)
    {
        if (span is not { IsAllDataRequested: true })
            return;
        span.SetTag("rpc.grpc.status_code", (int)(error?.StatusCode ?? StatusCode.OK));
        if (reply is not null && GetProtobufField(reply, "header") is ResponseHeader header)
            span.SetTag("regatta.revision", (long)header.Revision);
        if (error is not null)
            span.SetStatus(ActivityStatusCode.Error, error.Status.Detail);
    }

    private static object? GetProtobufField(object message, string name)
    {
        if (message is IMessage protobuf && protobuf.Descriptor.FindFieldByName(name) is FieldDescriptor field)
            return field.Accessor.GetValue(protobuf);
        return null;
    }
}
