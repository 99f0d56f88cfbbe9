using Duende.IdentityModel.Client;
using Regatta.Cli.Running;
using Regatta.Server.Access.Oidc;

namespace Regatta.Cli.SignIn;

/// <summary>Provides the ID token of a saved sign-in, and renews it for as long as a command runs. Thread-safe.</summary>
internal sealed class IdTokenRenewer : IAsyncDisposable
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(30);

    // Poll the clock every second, because one long timer would not count the time that a laptop is asleep.
    private static readonly TimeSpan RenewalCheckInterval = TimeSpan.FromSeconds(1);

    private readonly CommandContext _context;
    private readonly CancellationTokenSource _stopping = new();
    private volatile SavedSignIn _signIn;
    private Task _renewalTask = Task.CompletedTask;

    private IdTokenRenewer(SavedSignIn signIn, CommandContext context) => (_signIn, _context) = (signIn, context);

    public string IdToken => _signIn.IdToken;

    public bool HasExpired => Now >= _signIn.Expiry;

    private DateTimeOffset Now => _context.Clock.GetUtcNow();

    /// <summary>
    /// Renews the ID token now if it is due for renewal, and then keeps renewing it in the background. If the OIDC issuer does not answer,
    /// the current token is used until it expires.
    /// </summary>
    public static async Task<IdTokenRenewer> StartAsync(SavedSignIn signIn, CommandContext context, CancellationToken cancellationToken)
    {
        IdTokenRenewer active = new(signIn, context);
        if (active.NeedsRenewal(signIn))
            await active.TryRenewAsync(cancellationToken);
        active._renewalTask = active.RunRenewalLoopAsync(active._stopping.Token);
        return active;
    }

    public async ValueTask DisposeAsync()
    {
        await _stopping.CancelAsync();
        await _renewalTask;
        _stopping.Dispose();
    }

    private bool NeedsRenewal(SavedSignIn signIn) => Now >= signIn.RenewAt || Now >= signIn.Expiry;

    /// <summary>When to retry a failed renewal. The delay shrinks as the token's expiry approaches.</summary>
    private DateTimeOffset GetRetryTime(SavedSignIn signIn)
    {
        DateTimeOffset now = Now;
        TimeSpan halfRemaining = (signIn.Expiry - now) / 2;
        bool expiresSoon = halfRemaining > TimeSpan.Zero && halfRemaining < RetryDelay;
        return now + (expiresSoon ? halfRemaining : RetryDelay);
    }

    private async Task RunRenewalLoopAsync(CancellationToken stopping)
    {
        try
        {
            using PeriodicTimer timer = new(RenewalCheckInterval, _context.Clock);
            while (await timer.WaitForNextTickAsync(stopping))
            {
                if (Now >= _signIn.RenewAt)
                    await TryRenewAsync(stopping);
            }
        }
        catch (OperationCanceledException) when (stopping.IsCancellationRequested)
        {
            // The command has ended.
        }
    }

    private async Task TryRenewAsync(CancellationToken cancellationToken)
    {
        _signIn = _signIn with { RenewAt = GetRetryTime(_signIn) };
        try
        {
            await RenewAsync(cancellationToken);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            if (HasExpired)
                CliErrorPrinter.Write(_context.StandardError, $"your sign-in has expired, and could not be renewed: {e.Message}", "");
        }
    }

    private async Task RenewAsync(CancellationToken cancellationToken)
    {
        SignInFile file = new(_context);
        using IDisposable fileLock = await file.LockAsync(cancellationToken);
        List<SavedSignIn> signIns = file.Read();
        // A later login must not give this command's nodes the token of another account, or one that was meant for other nodes.
        int index = signIns.FindIndex(signIn => signIn.IsSameAccount(_signIn) && !_signIn.Nodes.Except(signIn.Nodes).Any());
        if (index < 0)
            return;
        // Check the file again, because another command may have renewed the token in the meantime.
        if (signIns[index] is { RefreshToken: { } refreshToken } current && NeedsRenewal(current))
        {
            // Save a later renewal time before contacting the issuer. Otherwise, while the issuer is down, every new CLI command would try
            // to renew the token and be delayed as well.
            signIns[index] = current with { RenewAt = GetRetryTime(current) };
            file.Write(signIns);
            using OidcIssuerClient issuer = OidcIssuerClient.Create();
            // Never cancel this request. The issuer may rotate the refresh token, and the new one would be lost with the reply.
            TokenResponse reply = await current.SendAsync(
                issuer.RequestRefreshTokenAsync, new RefreshTokenRequest { Address = current.TokenEndpoint, RefreshToken = refreshToken },
                CancellationToken.None);
            signIns[index] = current.WithTokens(reply, Now);
            file.Write(signIns);
        }

        if (signIns[index].IdToken != _signIn.IdToken)
            _signIn = signIns[index] with { Nodes = _signIn.Nodes };
    }
}
