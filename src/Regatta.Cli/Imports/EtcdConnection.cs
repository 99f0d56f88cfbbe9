using Grpc.Core;
using Microsoft.Extensions.Logging.Abstractions;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Etcd;
using Regatta.Security;

namespace Regatta.Cli.Imports;

/// <summary>
/// Sends read-only calls to an etcd cluster. It handles deadlines, login and failover between members, and throws
/// <see cref="EtcdException"/> if a call fails. Thread-safe.
/// </summary>
/// <param name="credentials">The etcd user and password, or null if etcd needs none.</param>
internal sealed class EtcdConnection(ClientOptions options, AuthenticateRequest? credentials) : IDisposable
{
    private readonly ChannelSet _memberChannels = new(
        [.. options.Endpoints.Select(member => new UriBuilder(
            member.UsesTls ?? options.Certificates is not null ? Uri.UriSchemeHttps : Uri.UriSchemeHttp, member.Host, member.Port).Uri)],
        new ChannelSettings
        {
            ConnectTimeout = options.ConnectTimeout,
            PingDelay = TimeSpan.FromSeconds(30),
            PingTimeout = TimeSpan.FromSeconds(20),
            // Watches ask for fragments, and a page of keys that is larger is read again in smaller pages.
            MaxReceiveBytes = 128 << 20,
            StreamWindowBytes = 4 << 20,
            Clock = options.Clock,
            Certificates = options.Certificates is { } files
                ? new CertificateStore(files, options.Clock, NullLogger.Instance)
                : CertificateStore.OfSystem,
        });

    private volatile string? _authToken;

    /// <summary>
    /// Runs a call, and retries it on the other etcd members after a transient failure. Logs in again if the auth token has expired.
    /// </summary>
    public async Task<TReply> CallAsync<TReply>(Func<CallInvoker, CallOptions, AsyncUnaryCall<TReply>> call, CancellationToken token)
    {
        for (int attempts = 0; ; attempts++)
        {
            ChannelRoute member = _memberChannels.Current;
            try
            {
                if (credentials is not null && _authToken is null)
                    _authToken =
                        (await new Auth.AuthClient(member.Invoker).AuthenticateAsync(credentials, CreateOptionsWithDeadline(token))).Token;
                using AsyncUnaryCall<TReply> rpc = call(member.Invoker, CreateOptionsWithDeadline(token));
                return await rpc;
            }
            catch (RpcException e)
            {
                EtcdException failure = HandleError(e, member, token);
                if (!failure.IsTransient || attempts == _memberChannels.Count)
                    throw failure;
            }
        }
    }

    /// <summary>Opens a watch stream, using the same etcd member and auth token as the most recent call.</summary>
    /// <returns>The stream, and a function that converts the stream's gRPC errors to <c>EtcdException</c>.</returns>
    public (AsyncDuplexStreamingCall<WatchRequest, WatchResponse> Stream, Func<RpcException, EtcdException> HandleError) Watch(
        CancellationToken token)
    {
        ChannelRoute member = _memberChannels.Current;
        return (new Watch.WatchClient(member.Invoker).Watch(CreateOptions(token)), e => HandleError(e, member, token));
    }

    public void Dispose() => _memberChannels.Dispose();

    private CallOptions CreateOptionsWithDeadline(CancellationToken token) =>
        CreateOptions(token).WithDeadline((options.Clock.GetUtcNow() + options.Timeout).UtcDateTime);

    private CallOptions CreateOptions(CancellationToken token)
    {
        // The hasleader header tells an etcd member to fail the watch if it has no leader. Otherwise, a watch on a partitioned member would
        // stay open but deliver no events.
        Metadata headers = new() { { "hasleader", "true" } };
        if (_authToken is { } authToken)
            headers.Add("token", authToken);
        return new CallOptions(headers, cancellationToken: token);
    }

    /// <summary>
    /// Converts a gRPC error to an <c>EtcdException</c>. To prepare for a retry, it also discards an expired auth token, and fails over if
    /// the member is down.
    /// </summary>
    /// <exception cref="OperationCanceledException">The caller has cancelled the call.</exception>
    private EtcdException HandleError(RpcException e, ChannelRoute member, CancellationToken token)
    {
        token.ThrowIfCancellationRequested();
        bool isExpired = credentials is not null
            && e.Status.Detail is "etcdserver: invalid auth token" or "etcdserver: revision of auth store is old";
        bool isDown = BrokenCall.Broke(e) || e.StatusCode is StatusCode.Unavailable or StatusCode.DeadlineExceeded or StatusCode.Cancelled;
        if (isExpired)
            _authToken = null;
        if (isDown)
            _memberChannels.Leave(member);
        string reason = BrokenCall.Cause(e) ?? (e.Status.Detail.Length > 0 ? e.Status.Detail : e.StatusCode.ToString());
        return new(e.StatusCode, $"etcd at {options.Endpoints[member.Index]}: {reason}") { IsTransient = isExpired || isDown };
    }
}

internal sealed class EtcdException(StatusCode status, string message) : Exception(message)
{
    public StatusCode Status => status;

    public bool IsTransient { get; init; }

    public CommandException ToCommandException()
    {
        if (IsTransient)
            return new(ExitCode.Unreachable, Message, "check --from; with TLS also --from-cacert, --from-cert and --from-key");
        if (status is StatusCode.PermissionDenied or StatusCode.Unauthenticated or StatusCode.InvalidArgument)
            return new(ExitCode.Failed, Message, "use --from-user and --from-password-file with a user who can read all keys");
        return new(ExitCode.Failed, Message, "");
    }
}

/// <summary>
/// The import cannot get the next revisions from etcd, for example after a compaction, and must start over with a full copy.
/// </summary>
internal sealed class EtcdHistoryLostException(string message) : Exception(message)
{
    /// <summary>The revision at which etcd was compacted, or 0 if unknown.</summary>
    public long CompactRevision { get; init; }
}
