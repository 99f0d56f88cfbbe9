using Regatta.Protocol;

namespace Regatta.Cli.SignIn;

/// <summary>A token in a file that another program replaces, as the kubelet does, or a script that rotates it. Thread-safe.</summary>
internal sealed class RotatingTokenFile(string path, string initialToken)
{
    private volatile string _lastToken = initialToken;

    /// <summary>Returns the token that the file has, or else the last one that it had.</summary>
    public string Read()
    {
        try
        {
            FileInfo file = new(path);
            // A pipe has no length, and opening it again could block.
            if ((file.ResolveLinkTarget(returnFinalTarget: true) ?? file) is not FileInfo { Length: > 0 })
                return _lastToken;
            string text = TextFile.Read(path).Trim();
            if (IsLikeLastToken(text))
                _lastToken = text;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // The last token serves until it ends. Then the node's refusal says so.
        }

        return _lastToken;
    }

    // An ID token that is only half written lacks its dots.
    private bool IsLikeLastToken(string text) =>
        text.Length > 0 && !text.AsSpan().ContainsAnyExceptInRange('!', '~') && text.AsSpan().Count('.') == _lastToken.AsSpan().Count('.');
}
