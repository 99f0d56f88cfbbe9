namespace Regatta.Cli.SignIn;

/// <summary>An ID token in a file that another program replaces before it expires, as the kubelet does. Thread-safe.</summary>
internal sealed class RotatingIdTokenFile(string path, string initialToken, TimeProvider clock)
{
    private static readonly TimeSpan ReloadInterval = TimeSpan.FromSeconds(10);

    private readonly Lock _gate = new();
    private string _cachedToken = initialToken;
    private long _lastReadTimestamp = clock.GetTimestamp();

    public static bool IsIdToken(string text) => text.AsSpan().Count('.') == 2 && !text.AsSpan().ContainsAnyExceptInRange('!', '~');

    /// <summary>Returns the token that the file had within the last ten seconds, or else the last one that it had.</summary>
    public string Read()
    {
        lock (_gate)
        {
            if (clock.GetElapsedTime(_lastReadTimestamp) < ReloadInterval)
                return _cachedToken;
            _lastReadTimestamp = clock.GetTimestamp();
            try
            {
                FileInfo file = new(path);
                // A pipe has no length, and opening it again could block.
                if ((file.ResolveLinkTarget(returnFinalTarget: true) ?? file) is not FileInfo { Length: > 0 })
                    return _cachedToken;
                string text = File.ReadAllText(path).Trim();
                if (IsIdToken(text))
                    _cachedToken = text;
            }
            catch (Exception e) when (e is IOException or UnauthorizedAccessException)
            {
                // The last token serves until it expires. Then the node's refusal says so.
            }

            return _cachedToken;
        }
    }
}
