using System.Collections.Immutable;
using System.Text;
using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Microsoft.IdentityModel.Protocols.OpenIdConnect;
using Microsoft.IdentityModel.Tokens;
using Regatta.Protocol;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Options;
using Regatta.Storage.Files;

namespace Regatta.Server.Access.Oidc;

/// <summary>An immutable snapshot of the signing keys and metadata that an OpenID Connect issuer publishes.</summary>
internal sealed record IssuerSigningKeys(StoredIssuer Stored, ImmutableArray<SecurityKey> Keys);

/// <summary>
/// Caches the OpenID Connect issuer's public keys in memory and in a file, and refreshes them. Only a valid response replaces the keys, so
/// a node that cannot reach the issuer keeps using them, even after a restart. Thread-safe.
/// </summary>
internal sealed partial class IssuerKeyCache(
    OidcOptions options, string path, OidcIssuerClient issuer, TimeProvider time, ILogger<IssuerKeyCache> logger)
{
    /// <summary>
    /// How often the keys are fetched. While the issuer is reachable, a withdrawn key stays trusted for at most this long.
    /// </summary>
    private static readonly TimeSpan RefreshInterval = TimeSpan.FromMinutes(5);

    /// <summary>
    /// The retry delay after a failed fetch. It also rate-limits fetches on demand, which any client can trigger by sending a token signed
    /// with an unknown key.
    /// </summary>
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(10);

    /// <summary>
    /// How long a call waits for new keys. Shorter than a client's default timeout, so that the client learns why its token is refused.
    /// </summary>
    private static readonly TimeSpan RefreshWaitTimeout = TimeSpan.FromSeconds(2);

    private readonly Lock _gate = new();
    private readonly WakeAllSignal _refreshRequested = new();
    private volatile IssuerSigningKeys? _current;
    private volatile string? _lastError;
    private volatile TaskCompletionSource? _pendingRefresh;
    private long _refreshRequestedAt;
    private StoredIssuer? _persisted;

    /// <summary>Null if this node has never fetched the keys. The object is replaced only when its content changes.</summary>
    public IssuerSigningKeys? Current => _current;

    public string? LastError => _lastError;

    public string OptionName => options.OptionName("issuer");

    /// <summary>Loads the saved keys synchronously, then refreshes them from the issuer periodically until cancelled.</summary>
    public Task RunAsync(CancellationToken stopping)
    {
        Load();
        return WorkLoop.RunAsync(UpdateAsync, [_refreshRequested], time, logger, stopping);
    }

    /// <summary>Triggers a fetch of the keys, unless a client triggered one recently, and waits briefly for it. Never throws.</summary>
    public async Task RefreshAsync()
    {
        Task fetched;
        lock (_gate)
        {
            if (_pendingRefresh is null || time.GetElapsedTime(_refreshRequestedAt) >= RetryDelay)
            {
                _pendingRefresh = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
                _refreshRequestedAt = time.GetTimestamp();
                _refreshRequested.Raise();
            }

            fetched = _pendingRefresh.Task;
        }

        await fetched.WaitAsync(RefreshWaitTimeout, time)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing | ConfigureAwaitOptions.ContinueOnCapturedContext);
    }

    private static IssuerSigningKeys Parse(StoredIssuer stored, string source)
    {
        if (OidcIssuerClient.Parse(source, () => new JsonWebKeySet(stored.Keys).GetSigningKeys().Where(IsStrong).ToList())
            is { Count: > 0 } keys)
            return new IssuerSigningKeys(stored, [.. keys]);
        throw new IssuerException(
            $"{source} has no usable signing keys: Regatta needs elliptic-curve keys, or RSA keys of at least 2048 bits");
    }

    private static bool IsStrong(SecurityKey key) => key is ECDsaSecurityKey or AsymmetricSecurityKey { KeySize: >= 2048 };

    private async Task<TimeSpan> UpdateAsync(CancellationToken stopping)
    {
        // Capture the pending refresh request before fetching. A request made during this fetch must wait for the next fetch.
        TaskCompletionSource? request = _pendingRefresh;
        try
        {
            IssuerSigningKeys fetched = await FetchAsync(stopping);
            if (!fetched.Stored.Equals(_current?.Stored))
            {
                _current = fetched;
                LogUpdated(options.Issuer, fetched.Keys.Length);
            }

            if (!fetched.Stored.Equals(_persisted))
                MirroredFile.Write(path, Encoding.UTF8.GetBytes(JsonFormatter.Default.Format(fetched.Stored)));
            (_persisted, _lastError) = (fetched.Stored, null);
            return RefreshInterval;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            if (_lastError != e.Message)
                LogFailed(e.Message);
            _lastError = e.Message;
            return RetryDelay;
        }
        finally
        {
            request?.TrySetResult();
        }
    }

    private async Task<IssuerSigningKeys> FetchAsync(CancellationToken stopping)
    {
        if (options.KeysFile is { Length: > 0 } file)
            return Parse(new() { Issuer = options.Issuer, Keys = TextFile.Read(file) }, file);
        OpenIdConnectConfiguration metadata = await issuer.DiscoverAsync(options.Issuer, stopping);
        StoredIssuer stored = new() { Issuer = options.Issuer, Keys = await issuer.GetAsync(metadata.JwksUri, stopping) };
        // Browser sign-in is optional: an issuer that serves only programs, such as a CI service, has no sign-in page.
        if (OidcIssuerClient.IsSecure(metadata.AuthorizationEndpoint) && OidcIssuerClient.IsSecure(metadata.TokenEndpoint))
        {
            stored.Browser = new BrowserSignIn
            {
                AuthorizationEndpoint = metadata.AuthorizationEndpoint,
                TokenEndpoint = metadata.TokenEndpoint,
                Scopes = { OidcIssuerClient.SelectScopes(metadata) },
            };
        }

        return Parse(stored, metadata.JwksUri);
    }

    private void Load()
    {
        try
        {
            if (!File.Exists(path))
                return;
            StoredIssuer stored = StoredIssuer.Parser.ParseJson(File.ReadAllText(path));
            if (stored.Issuer == options.Issuer)
                (_current, _persisted) = (Parse(stored, path), stored);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            LogUnreadable(path, e.Message);
        }
    }

    [LoggerMessage(LogLevel.Information, "Issuer keys updated: {Issuer} publishes {Keys}")]
    private partial void LogUpdated(string issuer, int keys);

    [LoggerMessage(LogLevel.Warning, "Issuer keys not updated; the node keeps those that it has, and tries again: {Reason}")]
    private partial void LogFailed(string reason);

    [LoggerMessage(LogLevel.Warning, "Issuer keys in {File} cannot be read; ID tokens are refused until the issuer answers: {Reason}")]
    private partial void LogUnreadable(string file, string reason);
}
